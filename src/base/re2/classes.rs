//! RE2/J's character classes, each translated to a class in brackets.

use super::Translator;

pub const ANY: &str = r"[\x00-\x{10ffff}]";
pub const NOTHING: &str = r"[^\x00-\x{10ffff}]";
/// The letters that name a class after a backslash.
pub const ESCAPES: [char; 8] = ['d', 'D', 's', 'S', 'w', 'W', 'p', 'P'];

/// The names that RE2/J knows. The regex crate knows more, and ignores their case.
const POSIX_NAMES: &str =
    "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";
const CATEGORIES: &str = "C Cc Cf Co L Ll Lm Lo Lt Lu M Mc Me Mn N Nd Nl No P Pc Pd Pe Pf Pi Po \
    Ps S Sc Sk Sm So Z Zl Zp Zs";
const SCRIPTS: &str = "\
    Arabic Armenian Avestan Balinese Bamum Batak Bengali Bopomofo Brahmi Braille Buginese Buhid \
    Canadian_Aboriginal Carian Cham Cherokee Common Coptic Cuneiform Cypriot Cyrillic Deseret \
    Devanagari Egyptian_Hieroglyphs Ethiopic Georgian Glagolitic Gothic Greek Gujarati Gurmukhi \
    Han Hangul Hanunoo Hebrew Hiragana Imperial_Aramaic Inherited Inscriptional_Pahlavi \
    Inscriptional_Parthian Javanese Kaithi Kannada Katakana Kayah_Li Kharoshthi Khmer Lao Latin \
    Lepcha Limbu Linear_B Lisu Lycian Lydian Malayalam Mandaic Meetei_Mayek Mongolian Myanmar \
    New_Tai_Lue Nko Ogham Ol_Chiki Old_Italic Old_Persian Old_South_Arabian Old_Turkic Oriya \
    Osmanya Phags_Pa Phoenician Rejang Runic Samaritan Saurashtra Shavian Sinhala Sundanese \
    Syloti_Nagri Syriac Tagalog Tagbanwa Tai_Le Tai_Tham Tai_Viet Tamil Telugu Thaana Thai \
    Tibetan Tifinagh Ugaritic Vai Yi";

impl Translator<'_> {
    /// Reads what follows `[`. Classes do not nest and have no operators but the range.
    pub(super) fn bracketed_class(&mut self) -> Option<String> {
        let is_negated = self.skip("^");
        let mut items = String::new();
        // A `]` in the first place is a literal.
        while items.is_empty() || !self.skip("]") {
            items += &self.class_item()?;
        }
        Some(bracketed(&items, is_negated))
    }

    fn class_item(&mut self) -> Option<String> {
        if self.rest.starts_with("[:")
            && let Some(name) = self.take_until(":]")
        {
            let name = name.strip_prefix("[:")?;
            let is_known = is_among(name.strip_prefix('^').unwrap_or(name), POSIX_NAMES);
            return is_known.then(|| format!("[[:{name}:]]"));
        }
        if let Some(escaped) = self.rest.strip_prefix('\\')
            && escaped.starts_with(ESCAPES)
        {
            self.rest = escaped;
            return self.escaped_class();
        }
        let low = self.class_char()?;
        let high = if !self.rest.starts_with("-]") && self.skip("-") {
            self.class_char()?
        } else {
            low
        };
        (low <= high).then(|| range(low, high))
    }

    fn class_char(&mut self) -> Option<u32> {
        match self.next_char()? {
            '\\' => self.escaped_char(),
            other => Some(other.into()),
        }
    }

    /// Reads a class that starts with one of `ESCAPES`. Only `\p` goes beyond ASCII.
    pub(super) fn escaped_class(&mut self) -> Option<String> {
        let letter = self.next_char()?;
        let items = match letter.to_ascii_lowercase() {
            'd' => "0-9".into(),
            's' => r"\t\n\f\r\x20".into(),
            'w' => "0-9A-Za-z_".into(),
            _ => self.unicode_class()?,
        };
        Some(bracketed(&items, letter.is_ascii_uppercase()))
    }

    /// Reads what follows `\p`: a letter, `{Name}` or `{^Name}`.
    fn unicode_class(&mut self) -> Option<String> {
        let name = match self.next_char()? {
            '{' => self.take_until("}")?.to_owned(),
            letter => letter.to_string(),
        };
        let items = match name.strip_prefix('^').unwrap_or(&name) {
            "Any" => ANY.into(),
            // Surrogates do not occur in UTF-8.
            "Cs" => NOTHING.into(),
            "Unknown" => r"\p{gc=Cn}\p{gc=Co}".into(),
            name if is_among(name, CATEGORIES) => format!(r"\p{{gc={name}}}"),
            name if is_among(name, SCRIPTS) => format!(r"\p{{sc={name}}}"),
            _ => return None,
        };
        Some(bracketed(&items, name.starts_with('^')))
    }
}

fn is_among(name: &str, names: &str) -> bool {
    names.split(' ').any(|known| known == name)
}

fn bracketed(items: &str, is_negated: bool) -> String {
    format!("[{}{items}]", if is_negated { "^" } else { "" })
}

/// Formats a range of code points. The regex crate rejects a surrogate as a bound.
fn range(low: u32, high: u32) -> String {
    let low = char::from_u32(low).map_or(0xe000, u32::from);
    let high = char::from_u32(high).map_or(0xd7ff, u32::from);
    if low <= high {
        format!(r"\x{{{low:x}}}-\x{{{high:x}}}")
    } else {
        NOTHING.into()
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Alphabet, compile};
    use super::*;

    #[test]
    fn the_regex_crate_knows_every_name() {
        let unicode = CATEGORIES.split(' ').chain(SCRIPTS.split(' '));
        let unicode = unicode.map(|name| format!(r"\p{{{name}}}"));
        let posix = POSIX_NAMES.split(' ').map(|name| format!("[[:{name}:]]"));

        for pattern in unicode.chain(posix) {
            assert!(compile(&pattern, Alphabet::Ascii).is_some(), "{pattern}");
        }
    }
}
