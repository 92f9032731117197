//! Regular expressions in the syntax of RE2/J 1.8, in which clients send them.
//!
//! The regex crate reads a similar syntax with other meanings: its `\w` is Unicode, `&&` in a class
//! is an intersection, and it lacks `\Q..\E` and octal escapes. So a pattern is parsed here by
//! RE2/J's rules and written out in a form that has one meaning: literals as code points, classes
//! spelled out, and the flags on each operand.

mod classes;

use std::collections::BTreeSet;

use regex::{Regex, RegexBuilder};

use super::limits::PATTERN_BYTES_MAX;

/// RE2's limit for the numbers in `{n,m}`.
const REPEAT_MAX: u32 = 1_000;

/// The characters of the texts that a pattern is matched against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alphabet {
    /// Classes are restricted to ASCII, which keeps a pattern such as `\pL{1,249}` small.
    Ascii,
    Unicode,
}

/// Compiles a pattern for whole-text matching. Returns `None` if it is invalid or too large.
pub fn compile(pattern: &str, alphabet: Alphabet) -> Option<Regex> {
    let translator = Translator {
        rest: pattern,
        alphabet,
        out: String::new(),
        flags: Flags::default(),
        groups: Vec::new(),
        names: BTreeSet::new(),
        operand: None,
    };
    let mut builder = RegexBuilder::new(&format!("^(?:{})$", translator.translate()?));
    builder.size_limit(PATTERN_BYTES_MAX.as_usize());
    builder.build().ok()
}

/// The flags `i`, `m` and `s`. `U` does not change whether a whole text matches.
#[derive(Clone, Copy, Debug, Default)]
struct Flags {
    ignores_case: bool,
    is_multi_line: bool,
    dot_matches_newline: bool,
}

/// The state of one translation. Its methods return None for a syntax error.
struct Translator<'a> {
    /// The part of the pattern that has not been read.
    rest: &'a str,
    alphabet: Alphabet,
    out: String,
    flags: Flags,
    /// For each open group, its start in `out` and the flags outside of it.
    groups: Vec<(usize, Flags)>,
    /// The names of capture groups, which must differ.
    names: BTreeSet<&'a str>,
    /// The start in `out` of what a repetition would apply to.
    operand: Option<usize>,
}

impl<'a> Translator<'a> {
    fn translate(mut self) -> Option<String> {
        let mut follows_repetition = false;
        while let Some(next) = self.next_char() {
            match next {
                '*' | '+' | '?' => self.repeat(&next.to_string(), follows_repetition)?,
                '{' => match self.counts() {
                    Some((min, max)) => self.repeat(&counted(min, max)?, follows_repetition)?,
                    None => self.push_literal(next.into()),
                },
                '(' => self.open_group()?,
                ')' => {
                    let (start, outer) = self.groups.pop()?;
                    self.out.push(')');
                    (self.operand, self.flags) = (Some(start), outer);
                }
                '|' => {
                    self.out.push('|');
                    self.operand = None;
                }
                '^' if self.flags.is_multi_line => self.push("(?m:^)"),
                '$' if self.flags.is_multi_line => self.push("(?m:$)"),
                '^' => self.push(r"\A"),
                '$' => self.push(r"\z"),
                '.' if self.flags.dot_matches_newline => self.push_class(classes::ANY),
                '.' => self.push_class(r"[^\n]"),
                '[' => {
                    let class = self.bracketed_class()?;
                    self.push_class(&class);
                }
                '\\' => self.escape()?,
                _ => self.push_literal(next.into()),
            }
            // RE2/J counts a literal `{` too.
            follows_repetition = matches!(next, '*' | '+' | '?' | '{');
        }
        self.groups.is_empty().then_some(self.out)
    }

    fn next_char(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let next = chars.next()?;
        self.rest = chars.as_str();
        Some(next)
    }

    /// Consumes `prefix` if it comes next.
    fn skip(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Consumes the text up to and including `end`, if there is one, and returns it without `end`.
    fn take_until(&mut self, end: &str) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(taken)
    }

    fn push(&mut self, operand: &str) {
        self.operand = Some(self.out.len());
        self.out.push_str(operand);
    }

    /// Pushes an operand to which the flag `i` applies.
    fn push_cased(&mut self, operand: &str) {
        if self.flags.ignores_case {
            self.push(&format!("(?i:{operand})"))
        } else {
            self.push(operand)
        }
    }

    fn push_literal(&mut self, code: u32) {
        match char::from_u32(code) {
            Some(_) => self.push_cased(&format!(r"\x{{{code:x}}}")),
            None => self.push(classes::NOTHING),
        }
    }

    fn push_class(&mut self, class: &str) {
        match self.alphabet {
            Alphabet::Ascii => self.push_cased(&format!("[{class}&&[:ascii:]]")),
            Alphabet::Unicode => self.push_cased(class),
        }
    }

    fn repeat(&mut self, operator: &str, follows_repetition: bool) -> Option<()> {
        let start = self.operand.filter(|_| !follows_repetition)?;
        // Laziness does not change whether a whole text matches.
        self.skip("?");
        // The operand may end in a repetition itself, as in `a+(?i)?`.
        self.out.insert_str(start, "(?:");
        self.out.push(')');
        self.out.push_str(operator);
        Some(())
    }

    /// Consumes `n}`, `n,}` or `n,m}`. Returns `None` otherwise, in which case the `{` is a
    /// literal.
    fn counts(&mut self) -> Option<(u32, Option<u32>)> {
        let is_of_counts = |next: char| next.is_ascii_digit() || next == ',';
        let after = self.rest.trim_start_matches(is_of_counts);
        let text = self.rest.strip_suffix(after)?;
        let counts = match text.split_once(',') {
            None => (count(text)?, count(text)),
            Some((min, "")) => (count(min)?, None),
            Some((min, max)) => (count(min)?, Some(count(max)?)),
        };
        self.rest = after.strip_prefix('}')?;
        Some(counts)
    }

    /// Reads what follows `(`: the start of a group, or flags for the rest of the current one.
    fn open_group(&mut self) -> Option<()> {
        let outer = self.flags;
        if self.skip("?P<") || self.skip("?<") {
            let name = self.take_until(">")?;
            let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
            (!name.is_empty() && name.bytes().all(is_word) && self.names.insert(name))
                .then_some(())?;
        } else if self.skip("?") && self.read_flags()? == ')' {
            return Some(());
        }
        self.groups.push((self.out.len(), outer));
        self.out.push_str("(?:");
        self.operand = None;
        Some(())
    }

    /// Applies flags such as `i-s`, and returns the `:` or `)` that ends them.
    fn read_flags(&mut self) -> Option<char> {
        let (mut is_set, mut lacks_flag) = (true, false);
        loop {
            let next = self.next_char()?;
            match next {
                'i' => self.flags.ignores_case = is_set,
                'm' => self.flags.is_multi_line = is_set,
                's' => self.flags.dot_matches_newline = is_set,
                'U' => {}
                '-' if is_set => is_set = false,
                ':' | ')' if !lacks_flag => return Some(next),
                _ => return None,
            }
            lacks_flag = next == '-';
        }
    }

    /// Reads what follows a backslash outside of a class.
    fn escape(&mut self) -> Option<()> {
        let assertions = [
            ("A", r"\A"),
            ("z", r"\z"),
            ("b", r"(?-u:\b)"),
            ("B", r"(?-u:\B)"),
        ];
        if let Some((_, assertion)) = assertions.iter().find(|(name, _)| self.skip(name)) {
            self.push(assertion);
        } else if self.skip("Q") {
            let quoted = self.take_until(r"\E");
            for literal in quoted
                .unwrap_or_else(|| std::mem::take(&mut self.rest))
                .chars()
            {
                self.push_literal(literal.into());
            }
        } else if self.rest.starts_with(classes::ESCAPES) {
            let class = self.escaped_class()?;
            self.push_class(&class);
        } else {
            let code = self.escaped_char()?;
            self.push_literal(code);
        }
        Some(())
    }

    /// Reads the code point that follows a backslash.
    fn escaped_char(&mut self) -> Option<u32> {
        let is_octal = |digit: &u8| (b'0'..=b'7').contains(digit);
        let octal_digits = self.rest.bytes().take(3).take_while(is_octal).count();
        // A single digit other than 0 would be a backreference.
        if octal_digits > 1 || self.rest.starts_with('0') {
            return self.code_point(octal_digits, 8);
        }
        match self.next_char()? {
            'x' if self.skip("{") => {
                let code = self.code_point(self.rest.find('}')?, 16)?;
                self.skip("}").then_some(code)
            }
            'x' => self.code_point(2, 16),
            'a' => Some(0x07),
            't' => Some(0x09),
            'n' => Some(0x0a),
            'v' => Some(0x0b),
            'f' => Some(0x0c),
            'r' => Some(0x0d),
            other => (!other.is_ascii_alphanumeric()).then_some(other.into()),
        }
    }

    /// Reads a code point that is written with `length` digits.
    fn code_point(&mut self, length: usize, radix: u32) -> Option<u32> {
        let (digits, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        let code = u32::from_str_radix(digits, radix).ok()?;
        (!digits.starts_with('+') && code <= char::MAX.into()).then_some(code)
    }
}

/// Parses a number in `{n,m}`. Returns `None` if it is empty, zero-padded or not decimal.
fn count(digits: &str) -> Option<u32> {
    let is_number = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit());
    let is_padded = digits.len() > 1 && digits.starts_with('0');
    (is_number && !is_padded).then(|| digits.parse().unwrap_or(u32::MAX))
}

/// Formats a counted repetition. Returns `None` if the counts are out of range.
fn counted(min: u32, max: Option<u32>) -> Option<String> {
    let is_valid = (min..=REPEAT_MAX).contains(&max.unwrap_or(min));
    let max = max.map(|max| max.to_string()).unwrap_or_default();
    is_valid.then(|| format!("{{{min},{max}}}"))
}

#[cfg(test)]
mod tests;
