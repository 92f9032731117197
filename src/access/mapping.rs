//! `ssl.principal.mapping.rules`: derives a user name from the subject of a client's certificate
//! (KIP-371).
//!
//! Rules have the syntax and the results of Java's. So `\w` matches only ASCII, and `RULE:.*/x/`
//! gives `xx`, whereas `RULE:^.*$/x/` gives `x`. They differ from Kafka's in these ways:
//!
//! - Look-around, back-references, and rare escapes such as `\h` and `\R` are refused.
//! - Possessive quantifiers act as greedy ones, and `(?U)` makes quantifiers lazy.
//! - `(?i)` and `\b` also apply to letters outside ASCII.
//! - A BMPString in a subject is decoded, which JDK 17 does not do.

use regex::Regex;

use thalweg_base::Quoted;

/// The rules, in order. The first one that matches the whole subject wins.
#[derive(Clone, Debug)]
pub struct MappingRules(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    /// `DEFAULT`: the user name is the subject.
    Default,
    /// `RULE:pattern/replacement/[LU]`
    Replace {
        whole: Regex,
        pattern: Regex,
        replacement: String,
        case: Option<Case>,
    },
}

#[derive(Clone, Copy, Debug)]
enum Case {
    Lower,
    Upper,
}

impl Default for MappingRules {
    fn default() -> Self {
        Self(vec![Rule::Default])
    }
}

impl MappingRules {
    /// Parses a comma-separated list of rules.
    ///
    /// # Errors
    /// A message that names the invalid rule.
    pub fn parse(text: &str) -> Result<Self, String> {
        let is_separator = |letter: char| letter == ',' || letter.is_whitespace();
        let mut rules = Vec::new();
        let mut rest = text.trim_start_matches(is_separator);
        while !rest.is_empty() {
            let (rule, after) = parse_rule(rest)?;
            let after = after.trim_start();
            if !after.is_empty() && !after.starts_with(',') {
                return Err(format!("a comma is missing before {}", Quoted(after)));
            }
            rules.push(rule);
            rest = after.trim_start_matches(is_separator);
        }
        if rules.is_empty() {
            return Ok(Self::default());
        }
        Ok(Self(rules))
    }

    /// Returns the user name for a subject in RFC 2253 form, or `None` if no rule matches.
    pub fn apply(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(subject.to_owned()),
            Rule::Replace {
                whole,
                pattern,
                replacement,
                case,
            } => whole.is_match(subject).then(|| {
                let name = replace_all(pattern, subject, replacement);
                match case {
                    Some(Case::Lower) => name.to_lowercase(),
                    Some(Case::Upper) => name.to_uppercase(),
                    None => name,
                }
            }),
        })
    }
}

/// Replaces every match as Java does, which also counts an empty match directly after another one.
fn replace_all(pattern: &Regex, subject: &str, replacement: &str) -> String {
    let (mut name, mut copied, mut start) = (String::new(), 0, 0);
    while start <= subject.len()
        && let Some(groups) = pattern.captures_at(subject, start)
        && let Some(found) = groups.get(0)
    {
        name.push_str(&subject[copied..found.start()]);
        groups.expand(replacement, &mut name);
        (copied, start) = (found.end(), found.end());
        if found.is_empty() {
            start += subject[start..].chars().next().map_or(1, char::len_utf8);
        }
    }
    name + &subject[copied..]
}

/// Parses the rule at the start of `text`, and returns it with the remaining text.
fn parse_rule(text: &str) -> Result<(Rule, &str), String> {
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        return Ok((Rule::Default, rest));
    }
    let malformed = || {
        let text = Quoted(text);
        format!("{text} is neither DEFAULT nor RULE:pattern/replacement/[LU]")
    };
    let rest = text.strip_prefix("RULE:").ok_or_else(malformed)?;
    let (pattern, rest) = until_slash(rest).ok_or_else(malformed)?;
    let (replacement, rest) = until_slash(rest).ok_or_else(malformed)?;
    let (case, rest) = match rest.split_at_checked(1) {
        Some(("L", rest)) => (Some(Case::Lower), rest),
        Some(("U", rest)) => (Some(Case::Upper), rest),
        _ => (None, rest),
    };
    let compile = |expression: &str| {
        Regex::new(expression).map_err(|_| {
            format!(
                "the pattern {} is invalid, or uses look-around or back-references, which are not \
                 supported",
                Quoted(pattern)
            )
        })
    };
    let converted = convert_pattern(pattern);
    let compiled = compile(&converted)?;
    check_group_names(replacement, &compiled)?;
    let rule = Rule::Replace {
        whole: compile(&format!("^(?:{converted})$"))?,
        replacement: convert_replacement(replacement, compiled.captures_len()),
        pattern: compiled,
        case,
    };
    Ok((rule, rest))
}

/// Splits `text` at the first slash that has no backslash before it.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut letters = text.char_indices();
    while let Some((index, letter)) = letters.next() {
        match letter {
            '\\' => _ = letters.next(),
            '/' => return Some((&text[..index], &text[index + 1..])),
            _ => {}
        }
    }
    None
}

/// Converts the syntax of Java's `Pattern` to that of `regex`.
fn convert_pattern(java: &str) -> String {
    let (mut converted, mut rest) = (String::new(), java);
    // The number of open character classes, and whether the last item was one such as `\w`.
    let (mut depth, mut follows_class) = (0_usize, false);
    while let Some(letter) = rest.chars().next() {
        rest = &rest[letter.len_utf8()..];
        let is_range_start = !std::mem::take(&mut follows_class);
        match letter {
            '\\' => {
                follows_class = rest.starts_with(|it: char| "dDsSwWpP".contains(it));
                let (escape, after) = convert_escape(rest);
                converted.push_str(&escape);
                rest = after;
                continue;
            }
            // A bracket at the start of a class is a member of it.
            ']' if depth > 0 && opens_class(&converted) => converted.push('\\'),
            ']' => depth = depth.saturating_sub(1),
            '[' => depth += 1,
            // In `regex`, `--` and `~~` are operators, and no hyphen may follow `\w`.
            '-' if depth > 0 && (!is_range_start || converted.ends_with('-')) => {
                converted.push('\\');
            }
            '~' => converted.push('\\'),
            _ => {}
        }
        converted.push(letter);
    }
    converted
}

/// Returns whether `converted` ends with the `[` or `[^` that opens a class.
fn opens_class(converted: &str) -> bool {
    let start = converted.strip_suffix('^').unwrap_or(converted);
    let before = start.strip_suffix('[');
    before.is_some_and(|it| (it.len() - it.trim_end_matches('\\').len()).is_multiple_of(2))
}

/// Converts the escape after a backslash, and returns it with the remaining text. As in Java,
/// `\w`, `\d`, `\s` and the POSIX classes match only ASCII.
fn convert_escape(text: &str) -> (String, &str) {
    const POSIX: &str = "Lower Upper ASCII Alpha Digit Alnum Punct Graph Print Blank Cntrl XDigit \
                         Space";
    let mut letters = text.chars();
    let Some(letter) = letters.next() else {
        return ("\\".to_owned(), text);
    };
    let rest = letters.as_str();
    let negation = if letter.is_uppercase() { "^" } else { "" };
    let class = |name: &str| format!("[[:{negation}{}:]]", name.to_ascii_lowercase());
    let braced = rest.strip_prefix('{').and_then(|it| it.split_once('}'));
    match (letter, braced) {
        ('Q', _) => {
            let (literal, rest) = rest.split_once("\\E").unwrap_or((rest, ""));
            (regex::escape(literal), rest)
        }
        ('p' | 'P', Some((name, rest))) if POSIX.split(' ').any(|it| it == name) => {
            (class(name), rest)
        }
        ('p' | 'P', Some((name, rest))) => (format!("\\{letter}{{{name}}}"), rest),
        ('w' | 'W', _) => (class("word"), rest),
        ('d' | 'D', _) => (class("digit"), rest),
        ('s' | 'S', _) => (class("space"), rest),
        ('Z', _) => ("\\z".to_owned(), rest),
        _ if letter.is_ascii_alphanumeric() => (format!("\\{letter}"), rest),
        // Java quotes any other character, whereas `regex` takes `\<` for the start of a word.
        _ => (format!("\\x{{{:x}}}", u32::from(letter)), rest),
    }
}

/// Checks that each `${NAME}` is a group of the pattern. `regex` would replace another by nothing,
/// which could give different subjects the same name.
fn check_group_names(replacement: &str, pattern: &Regex) -> Result<(), String> {
    for (start, _) in replacement.match_indices("${") {
        let (before, after) = (&replacement[..start], &replacement[start + 2..]);
        let name = after.split('}').next().unwrap_or_default();
        let is_group = pattern.capture_names().flatten().any(|it| it == name)
            || name
                .parse()
                .is_ok_and(|it: usize| it < pattern.captures_len());
        if !is_group && !before.ends_with('\\') {
            return Err(format!("the pattern has no group {}", Quoted(name)));
        }
    }
    Ok(())
}

/// Converts Java's replacement syntax to that of `regex`, where `$1x` would name a group `1x`. As
/// in Kafka, a reference to a group that does not exist stays text.
fn convert_replacement(java: &str, groups: usize) -> String {
    let mut converted = String::new();
    let mut letters = java.chars().peekable();
    while let Some(letter) = letters.next() {
        let next = letters.peek().copied();
        let group = next.and_then(|digit| digit.to_digit(10));
        match (letter, next, group) {
            ('\\', Some('$'), _) => converted.extend(letters.next().map(|_| "$$")),
            ('\\', Some(_), _) => converted.extend(letters.next()),
            ('$', Some('{'), _) => converted.push('$'),
            ('$', _, Some(first)) if (first as usize) < groups => {
                letters.next();
                let mut group = first as usize;
                while let Some(digit) = letters.peek().and_then(|digit| digit.to_digit(10))
                    && group * 10 + (digit as usize) < groups
                {
                    group = group * 10 + digit as usize;
                    letters.next();
                }
                converted += &format!("${{{group}}}");
            }
            ('$', _, _) => converted.push_str("$$"),
            _ => converted.push(letter),
        }
    }
    converted
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mapped(rules: &str, subject: &str) -> Option<String> {
        MappingRules::parse(rules).expect(rules).apply(subject)
    }

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_wins() {
        let rules = "RULE:^CN=(.*?),OU=Apps$/$1_app/L, RULE:CN=([^,]*),O=(.*)/$1@$2/U ,DEFAULT";
        let check = |subject, name: &str| assert_eq!(mapped(rules, subject).unwrap(), name);

        check("CN=Billing,OU=Apps", "billing_app");
        check("CN=ann,O=corp", "ANN@CORP");
        check("OU=x,CN=ann,O=corp", "OU=x,CN=ann,O=corp");
        assert_eq!(mapped("RULE:CN=a/b/", "CN=ab"), None);
        assert_eq!(mapped("", "CN=a").unwrap(), "CN=a");
    }

    #[test]
    fn escapes_and_missing_groups_stay_text() {
        assert_eq!(
            mapped(r"RULE:CN=(.)\/(.)/$2\/$1/", "CN=a/b").unwrap(),
            "b/a"
        );
        assert_eq!(mapped(r"RULE:CN=(.)/$10$2\$/", "CN=a").unwrap(), "a0$2$");
    }

    #[test]
    fn patterns_and_replacements_have_javas_meaning() {
        for (rule, subject, name) in [
            (r"CN=([\w-.]+).*/$1", "CN=a-b.c,O=x", Some("a-b.c")),
            (r"CN=([a-c\d-]+)/$1", "CN=b-1", Some("b-1")),
            (r"CN=([^]\s-]+)/$1", "CN=a]", None),
            (r"CN=(\p{Alnum}+)\P{Alpha}/$1", "CN=a1!", Some("a1")),
            (r"CN=(\p{L}+)/$1", "CN=é", Some("é")),
            (r"CN=(\w+)/$1", "CN=é", None),
            (r"CN=\Qa.b\E/ab", "CN=a.b", Some("ab")),
            (r"CN=\Qa.b\E/ab", "CN=axb", None),
            (r"CN=\<(.)\>\Z/$1", "CN=<a>", Some("a")),
            (r"CN=(?<user>.+)/${user}_x", "CN=a", Some("a_x")),
            (r".*/x", "CN=é", Some("xx")),
            (r"(.*)/$1", "CN=a", Some("CN=a")),
        ] {
            let found = mapped(&format!("RULE:{rule}/"), subject);

            assert_eq!(found.as_deref(), name, "{rule}");
        }
    }

    #[test]
    fn invalid_rules_are_rejected_with_the_cause() {
        let error = |rules| MappingRules::parse(rules).expect_err(rules);

        assert!(error("RULE:(?=a)/b/").contains("look-around"));
        assert!(error("RULE:(a)/${b}/").contains("no group 'b'"));
        assert!(error("RULE:a/b").contains("RULE:pattern/replacement/"));
        assert!(error("RULE:a/b/LU").contains("comma"));
        assert!(error("default").contains("neither"));
    }
}
