//! Interprets paths from flags and files that no shell has expanded.

use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser};

/// Returns the parser for flags with one path or a comma-separated list. Non-UTF-8 is unchanged.
pub fn parser() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|written| match written.to_str() {
        Some(text) => expand(text.trim()),
        None => Ok(written),
    })
}

/// Expands a leading `~` to the home directory, which shells do not do in `--data-dir=~/x`. A
/// directory literally named `~` would be dangerous: `rm -r ~` removes the home directory.
///
/// # Errors
/// The path has other shell syntax, such as quotes or a variable, and does not exist literally.
pub fn expand(written: &str) -> Result<PathBuf, String> {
    let home = std::env::home_dir().filter(|home| !home.as_os_str().is_empty());
    expand_with(written, home.as_deref(), |path| {
        path.symlink_metadata().is_ok()
    })
}

fn expand_with(
    written: &str,
    home: Option<&Path>,
    exists: impl Fn(&Path) -> bool,
) -> Result<PathBuf, String> {
    let as_written = Path::new(written);
    if let Ok(below) = as_written.strip_prefix("~") {
        let home = home.ok_or_else(|| format!("{written}: there is no home directory"))?;
        let expanded = home.join(below);
        if exists(as_written) {
            return Err(format!(
                "{written} may be {} or ./{written}, which exists: specify one of the two",
                expanded.display()
            ));
        }
        return Ok(expanded);
    }
    let is_quoted = ['"', '\'']
        .iter()
        .any(|quote| written.len() > 1 && written.starts_with(*quote) && written.ends_with(*quote));
    let what = if written.starts_with('~') {
        "~USER is not expanded: write the path in full"
    } else if written.starts_with('$') {
        "variables are not expanded: write the path itself"
    } else if is_quoted {
        "the quotes would be part of the name: leave them out"
    } else if has_drive_letter(written) {
        "Windows drive letters are not supported: use a Linux path"
    } else if written.contains(" #") {
        "a comment must have a line of its own, or it is part of the name"
    } else {
        return Ok(as_written.to_owned());
    };
    if exists(as_written) {
        Ok(as_written.to_owned())
    } else {
        Err(format!("{written}: {what}"))
    }
}

/// Returns true for `C:\\data` or `E:/data`, which Linux would treat as a relative path.
fn has_drive_letter(written: &str) -> bool {
    let drive = written
        .split_once(':')
        .filter(|(drive, _)| drive.len() == 1);
    drive.is_some_and(|(_, rest)| rest.starts_with(['/', '\\']))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(written: &str, there: &[&str]) -> Result<PathBuf, String> {
        let exists = |path: &Path| there.iter().any(|name| Path::new(name) == path);
        expand_with(written, Some(Path::new("/users/anna")), exists)
    }

    #[test]
    fn only_a_leading_tilde_expands_to_the_home_directory() {
        for (written, expected) in [
            ("~", "/users/anna"),
            ("~/x", "/users/anna/x"),
            ("~//x/", "/users/anna/x"),
            ("./~/x", "./~/x"),
            ("/a~/~b", "/a~/~b"),
            ("data", "data"),
        ] {
            assert_eq!(
                check(written, &[]),
                Ok(PathBuf::from(expected)),
                "{written}"
            );
        }
        assert!(expand_with("~/x", None, |_| false).is_err());
    }

    #[test]
    fn an_existing_directory_named_tilde_makes_the_path_ambiguous() {
        let refusal = check("~/x", &["~/x"]).expect_err("two could be meant");

        assert!(refusal.contains("/users/anna/x or ./~/x"), "{refusal}");
        assert_eq!(check("./~/x", &["~/x"]), Ok(PathBuf::from("./~/x")));
    }

    #[test]
    fn shell_syntax_is_rejected_unless_the_literal_path_exists() {
        for written in [
            "~bob/x",
            "$HOME/x",
            "\"/data\"",
            "'/data'",
            "/data # a disk",
            "E:/data",
            "C:\\data",
        ] {
            assert!(check(written, &[]).is_err(), "{written}");
            assert_eq!(check(written, &[written]), Ok(PathBuf::from(written)));
        }
    }
}
