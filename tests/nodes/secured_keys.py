"""Certificates, key stores and tokens, made with openssl and keytool as an operator would."""

import base64
import json
import os
import subprocess
import time
from pathlib import Path

STORE_PASSWORD = "store-password"
ISSUER = "https://issuer.example"
AUDIENCE = "brokers"
DAY_S = 86_400
KEY_TYPES = {"EC": "ec_paramgen_curve:P-256", "RSA": "rsa_keygen_bits:2048"}
CA_CONFIG = """[ca]
default_ca = tests
[tests]
database = index.txt
unique_subject = no
rand_serial = yes
new_certs_dir = .
default_md = sha256
policy = any
[any]
[extensions]
basicConstraints = CA:FALSE
subjectAltName = IP:127.0.0.1
"""


def base64url(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Keys:
    """A folder of files, each of which is made when it is first needed."""

    def __init__(self, folder):
        self.folder = Path(folder)
        self.folder.mkdir(mode=0o700)
        (self.folder / "ca.cnf").write_text(CA_CONFIG)
        (self.folder / "index.txt").touch()

    def run(self, line, data=b""):
        ended = subprocess.run(line.split(), cwd=self.folder, input=data, capture_output=True,
                               check=False, umask=0o077)
        assert ended.returncode == 0, f"{line}: {ended.stdout}{ended.stderr}"
        return ended.stdout

    def file(self, name, line):
        """Returns the path of a file, after running the command that makes it if it is missing."""
        path = str(self.folder / name)
        if not os.path.exists(path):
            self.run(line)
        return path

    def key(self, name, kind="EC"):
        return self.file(f"{name}.key", f"openssl genpkey -algorithm {kind} "
                                        f"-pkeyopt {KEY_TYPES[kind]} -out {name}.key")

    def authority(self, name="ca"):
        """All authorities have one subject, or clients would not present a foreign certificate."""
        self.key(name)
        return self.file(f"{name}.crt", f"openssl req -x509 -key {name}.key -subj /CN=authority "
                                        f"-addext keyUsage=keyCertSign,cRLSign -days 400 "
                                        f"-out {name}.crt")

    def issue(self, name, common_name, authority="ca", days_left=365, key_type="EC"):
        self.authority(authority)
        self.key(name, key_type)
        start, end = (time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + days * DAY_S))
                      for days in (-2, days_left))
        self.run(f"openssl req -new -key {name}.key -subj /O=Example/OU=apps/CN={common_name} "
                 f"-out {name}.csr")
        self.run(f"openssl ca -batch -notext -preserveDN -config ca.cnf -extensions extensions "
                 f"-cert {authority}.crt -keyfile {authority}.key -startdate {start} "
                 f"-enddate {end} -in {name}.csr -out {name}.crt")

    def certificate(self, name):
        return str(self.folder / f"{name}.crt")

    def key_store(self, name, kind):
        if kind == "PEM":
            return self.file(f"{name}.pem", f"openssl pkcs12 -in {self.key_store(name, 'PKCS12')} "
                                            f"-passin pass:{STORE_PASSWORD} -nodes -out {name}.pem")
        if kind == "PKCS12":
            return self.file(f"{name}.p12", (
                f"openssl pkcs12 -export -in {name}.crt -inkey {name}.key -name {name} "
                f"-passout pass:{STORE_PASSWORD} -out {name}.p12"))
        return self.file(f"{name}.jks", (
            f"keytool -J-XX:TieredStopAtLevel=1 -importkeystore -noprompt "
            f"-srckeystore {self.key_store(name, 'PKCS12')} -srcstorepass {STORE_PASSWORD} "
            f"-destkeystore {name}.jks -deststoretype JKS -deststorepass {STORE_PASSWORD}"))

    def trust_store(self, kind, authority="ca"):
        certificate, name = self.authority(authority), f"{authority}-trust.{kind.lower()}"
        return certificate if kind == "PEM" else self.file(name, (
            f"keytool -J-XX:TieredStopAtLevel=1 -importcert -noprompt -file {certificate} "
            f"-keystore {name} -storetype {kind} -storepass {STORE_PASSWORD}"))

    def jwks(self):
        modulus = self.run(f"openssl rsa -in {self.key('issuer', 'RSA')} -noout -modulus")
        key = {"kty": "RSA", "kid": "first", "use": "sig", "alg": "RS256", "e": "AQAB",
               "n": base64url(bytes.fromhex(modulus.decode().split("=")[1]))}
        path = self.folder / "jwks.json"
        path.write_text(json.dumps({"keys": [key]}))
        return path

    def token(self, user, signer="issuer", seconds_left=3_600, audience=AUDIENCE):
        """Returns a JWT, which is unsigned if there is no signer."""
        now = int(time.time())
        header = {"alg": "RS256", "kid": "first"} if signer else {"alg": "none"}
        claims = {"sub": user, "iss": ISSUER, "aud": audience, "iat": now - DAY_S,
                  "exp": now + seconds_left}
        text = ".".join(base64url(json.dumps(part).encode()) for part in (header, claims))
        if not signer:
            return f"{text}."
        signature = self.run(f"openssl dgst -sha256 -sign {self.key(signer, 'RSA')}", text.encode())
        return f"{text}.{base64url(signature)}"


def store_settings(role, kind, path):
    """Returns Kafka's settings for a `keystore` or `truststore`."""
    settings = {f"ssl.{role}.type": kind, f"ssl.{role}.location": path}
    return settings if kind == "PEM" else {**settings, f"ssl.{role}.password": STORE_PASSWORD}
