# For rpmbuild, as tuning/packages/build calls it: everything is built and lies in the folder `staged`.
Name: thalweg
Version: %{package_version}
Release: 1
Summary: Commit log that speaks the Kafka protocol
License: Apache-2.0
Requires(pre): shadow-utils
# From rpm 4.19 on, the owners of files are requirements. The script below creates both.
Provides: user(thalweg)
Provides: group(thalweg)
# Nothing is to be stripped, compressed or linked again.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none

%description
One broker without a JVM, with io_uring and direct I/O, for any Kafka client; and loadgen, which
measures any such broker.

%install
cp -R %{staged}/. %{buildroot}
mkdir -p %{buildroot}/var/lib/thalweg

%pre
getent passwd thalweg >/dev/null || useradd --system --user-group --no-create-home \
    --home-dir /var/lib/thalweg --shell /sbin/nologin thalweg

%post
[ ! -d /run/systemd/system ] || systemctl daemon-reload

%preun
[ "$1" != 0 ] || [ ! -d /run/systemd/system ] || systemctl disable --now thalweg

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload
[ "$1" = 0 ] || [ ! -d /run/systemd/system ] || systemctl try-restart thalweg

%files
/usr/bin/*
/usr/lib/systemd/system/thalweg.service
/usr/share/doc/thalweg
/usr/share/man/man1/*
/usr/share/bash-completion/completions/*
/usr/share/zsh/site-functions/*
/usr/share/fish/vendor_completions.d/*
%dir /etc/thalweg
%config(noreplace) /etc/thalweg/thalweg.toml
%attr(750, thalweg, thalweg) %dir /var/lib/thalweg
