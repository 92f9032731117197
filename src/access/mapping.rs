//! `ssl.principal.mapping.rules`: derives a user name from the subject of a client's certificate
//! (KIP-371).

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
                let name = pattern.replace_all(subject, replacement);
                match case {
                    Some(Case::Lower) => name.to_lowercase(),
                    Some(Case::Upper) => name.to_uppercase(),
                    None => name.into_owned(),
                }
            }),
        })
    }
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
    let compiled = compile(pattern)?;
    let rule = Rule::Replace {
        whole: compile(&format!("^(?:{pattern})$"))?,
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
    fn invalid_rules_are_rejected_with_the_cause() {
        let error = |rules| MappingRules::parse(rules).expect_err(rules);

        assert!(error("RULE:(?=a)/b/").contains("look-around"));
        assert!(error("RULE:a/b").contains("RULE:pattern/replacement/"));
        assert!(error("RULE:a/b/LU").contains("comma"));
        assert!(error("default").contains("neither"));
    }
}
