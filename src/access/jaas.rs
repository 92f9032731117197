//! Parses JAAS configuration: the value of `sasl.jaas.config`, and files with named sections.
//!
//! Errors give a line number and never quote the text, which contains passwords.

use std::collections::BTreeMap;
use std::fmt;
use std::iter::Peekable;
use std::str::Chars;

use crate::secret::Secret;

/// One entry: `CLASS FLAG NAME=VALUE ...;`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginModule {
    /// The Java class, such as `org.apache.kafka.common.security.plain.PlainLoginModule`.
    pub class: String,
    pub options: BTreeMap<String, Secret>,
}

/// A syntax error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JaasError {
    pub line: usize,
    pub expected: &'static str,
}

impl fmt::Display for JaasError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: expected {}", self.line, self.expected)
    }
}

impl std::error::Error for JaasError {}

impl LoginModule {
    /// Returns PLAIN's users: the options `user_NAME="password"`.
    pub fn users(&self) -> impl Iterator<Item = (&str, &Secret)> {
        let options = self.options.iter();
        options.filter_map(|(key, password)| Some((key.strip_prefix("user_")?, password)))
    }

    /// Replaces each `${NAME}` in the values by `property(NAME)`, as Java does in a JAAS file.
    ///
    /// # Errors
    /// The name of an option that has a placeholder without a value, or that becomes empty.
    pub fn expand(&mut self, property: &dyn Fn(&str) -> Option<String>) -> Result<(), String> {
        for (option, value) in &mut self.options {
            if has_placeholder(value.expose()) {
                let expanded = expand(value.expose(), property).filter(|it| !it.is_empty());
                *value = Secret::new(expanded.ok_or_else(|| option.clone())?);
            }
        }
        Ok(())
    }
}

/// Returns whether `text` contains `${...}`.
pub fn has_placeholder(text: &str) -> bool {
    let start = text.split_once("${");
    start.is_some_and(|(_, rest)| rest.contains('}'))
}

fn expand(mut rest: &str, property: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    let mut expanded = String::new();
    while let Some((before, after)) = rest.split_once("${")
        && let Some((name, after)) = after.split_once('}')
    {
        expanded.push_str(before);
        match name {
            "/" => expanded.push('/'),
            _ => expanded.push_str(&property(name)?),
        }
        rest = after;
    }
    Some(expanded + rest)
}

/// Parses the value of `sasl.jaas.config`: one or more login modules.
pub fn parse_modules(text: &str) -> Result<Vec<LoginModule>, JaasError> {
    let mut parser = Parser::new(text);
    let mut modules = vec![parser.module()?];
    while parser.peek()?.is_some() {
        modules.push(parser.module()?);
    }
    Ok(modules)
}

/// Parses a JAAS file into its sections: `NAME { MODULE ... };`.
pub fn parse_file(text: &str) -> Result<BTreeMap<String, Vec<LoginModule>>, JaasError> {
    let mut parser = Parser::new(text);
    let mut sections = BTreeMap::new();
    while parser.peek()?.is_some() {
        let name = parser.word("the name of a section, such as KafkaServer")?;
        if sections.contains_key(&name) {
            return parser.error("a name that no earlier section has");
        }
        parser.require('{', "'{'")?;
        let mut modules = Vec::new();
        while !parser.skip('}')? {
            modules.push(parser.module()?);
        }
        parser.require(';', "';' after '}'")?;
        sections.insert(name, modules);
    }
    Ok(sections)
}

/// Quotes an option's value, so that the parsers here and in Java read it back unchanged.
pub fn quote(value: &str) -> String {
    let escaped = value.replace('\\', "\\\\").replace('"', "\\\"");
    format!("\"{}\"", escaped.replace('\n', "\\n").replace('\r', "\\r"))
}

struct Parser<'a> {
    letters: Peekable<Chars<'a>>,
    line: usize,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str) -> Self {
        // A variable or a config provider passes a file on with its byte-order mark.
        let letters = text.trim_start_matches('\u{feff}').chars().peekable();
        Self { letters, line: 1 }
    }

    fn error<T>(&self, expected: &'static str) -> Result<T, JaasError> {
        let line = self.line;
        Err(JaasError { line, expected })
    }

    fn next(&mut self) -> Option<char> {
        let letter = self.letters.next();
        self.line += usize::from(letter == Some('\n'));
        letter
    }

    /// Skips whitespace and comments, and returns the next character without consuming it.
    fn peek(&mut self) -> Result<Option<char>, JaasError> {
        loop {
            match self.letters.peek().copied() {
                Some('/') => self.comment()?,
                Some(letter) if letter.is_whitespace() => _ = self.next(),
                other => return Ok(other),
            }
        }
    }

    fn comment(&mut self) -> Result<(), JaasError> {
        self.next();
        match self.next() {
            Some('/') => while self.next().is_some_and(|letter| letter != '\n') {},
            Some('*') => loop {
                match self.next() {
                    Some('*') if self.letters.next_if_eq(&'/').is_some() => break,
                    Some(_) => {}
                    None => return self.error("'*/' at the end of the comment"),
                }
            },
            _ => return self.error("quotes around a value that contains '/'"),
        }
        Ok(())
    }

    /// Consumes `wanted` if it is next.
    fn skip(&mut self, wanted: char) -> Result<bool, JaasError> {
        self.peek()?;
        Ok(self.letters.next_if_eq(&wanted).is_some())
    }

    fn require(&mut self, wanted: char, expected: &'static str) -> Result<(), JaasError> {
        if self.skip(wanted)? {
            return Ok(());
        }
        self.error(expected)
    }

    /// Reads a bare word or a quoted string.
    fn word(&mut self, expected: &'static str) -> Result<String, JaasError> {
        if let Some(quote @ ('"' | '\'')) = self.peek()? {
            self.next();
            return self.quoted(quote);
        }
        let is_plain = |letter: &char| !letter.is_whitespace() && !"{};=/\"'".contains(*letter);
        let word: String = std::iter::from_fn(|| self.letters.next_if(is_plain)).collect();
        if word.is_empty() {
            return self.error(expected);
        }
        Ok(word)
    }

    /// Reads a string up to its closing quote, with the escapes of Java's `StreamTokenizer`.
    fn quoted(&mut self, quote: char) -> Result<String, JaasError> {
        let mut text = String::new();
        loop {
            match self.letters.next() {
                None | Some('\n') => return self.error("a closing quote"),
                Some(letter) if letter == quote => return Ok(text),
                Some('\\') => text.extend(self.escaped()),
                Some(letter) => text.push(letter),
            }
        }
    }

    fn escaped(&mut self) -> Option<char> {
        let letter = self.next()?;
        if let Some(first) = letter.to_digit(8) {
            let more = if first <= 3 { 2 } else { 1 };
            let digits = std::iter::from_fn(|| self.letters.next_if(|it| it.is_digit(8)));
            let digits = digits.take(more).filter_map(|digit| digit.to_digit(8));
            return char::from_u32(digits.fold(first, |code, digit| code * 8 + digit));
        }
        Some(match letter {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            other => other,
        })
    }

    fn module(&mut self) -> Result<LoginModule, JaasError> {
        const FLAG: &str = "required, requisite, sufficient or optional after the class";
        let class = self.word("the class of a login module")?;
        let flag = self.word(FLAG)?.to_ascii_lowercase();
        if !["required", "requisite", "sufficient", "optional"].contains(&flag.as_str()) {
            return self.error(FLAG);
        }
        let mut options = BTreeMap::new();
        while !self.skip(';')? {
            let name = self.word("an option, or ';' at the end of the login module")?;
            self.require('=', "'=' after the name of an option")?;
            options.insert(name, Secret::new(self.word("the value of an option")?));
        }
        Ok(LoginModule { class, options })
    }
}

#[cfg(test)]
mod tests {
    use thalweg_base::random::{Random, fuzz_runs};

    use super::*;

    const FILE: &str = "\u{feff}// users\r\nKafkaServer {\r\n  \
        a.b.PlainLoginModule REQUIRED /* x */\r\n  \
        username=admin user_ann = \"p;/\\\"\\101\" \"user_b c\"='q';\r\n};\r\n\
        outside.KafkaServer { a.Scram optional; b.OAuth required; };";

    #[test]
    fn a_file_has_sections_comments_and_quoted_values() {
        let sections = parse_file(FILE).unwrap();

        let users = sections["KafkaServer"][0].users();
        let users: Vec<_> = users.map(|(name, it)| (name, it.expose())).collect();
        assert_eq!(users, [("ann", "p;/\"A"), ("b c", "q")]);
        assert_eq!(sections["outside.KafkaServer"][1].class, "b.OAuth");
    }

    #[test]
    fn errors_name_the_line_and_not_the_password() {
        let error = parse_modules("a.B required\n password=\"hunter2\"").unwrap_err();

        assert_eq!(error.line, 2);
        assert!(error.expected.contains("';'"));
        assert!(!error.to_string().contains("hunter2"));
        assert!(parse_modules("a.B password=\"x\";").is_err());
        assert!(parse_modules("").is_err());
    }

    #[test]
    fn a_repeated_section_is_an_error() {
        let error = parse_file("A { a.B required; };\nA { a.B required; };").unwrap_err();

        assert_eq!(error.line, 2);
    }

    #[test]
    fn a_placeholder_is_replaced_or_is_an_error() {
        let expanded = |value: &str| {
            let text = format!("a.B required v={};", quote(value));
            let mut module = parse_modules(&text).unwrap().remove(0);
            let result = module.expand(&|name| match name {
                "p" => Some("real".to_owned()),
                "empty" => Some(String::new()),
                _ => None,
            });
            result.map(|()| module.options["v"].expose().to_owned())
        };

        assert_eq!(expanded("a${p}${/}${p}${").unwrap(), "areal/real${");
        assert_eq!(expanded("$p}{").unwrap(), "$p}{");
        for value in ["${unset}", "${empty}", "${}", "${{p}}", "${p}${env:P}"] {
            assert_eq!(expanded(value).unwrap_err(), "v", "{value}");
        }
    }

    #[test]
    fn corrupted_text_never_panics_and_any_value_survives_quoting() {
        let mut random = Random::for_fuzz("jaas");
        for _ in 0..fuzz_runs(5_000) {
            let mut bytes = FILE.as_bytes().to_vec();
            random.corrupt(&mut bytes);
            let text = String::from_utf8_lossy(&bytes);

            let _ = (parse_file(&text), parse_modules(&text));
            let modules = parse_modules(&format!("a required v={};", quote(&text))).unwrap();

            assert_eq!(modules[0].options["v"].expose(), text);
        }
    }
}
