//! The expected results are those of RE2/J 1.8.

use super::*;

/// A pattern, a text that it matches, and one that it does not match.
const VALID: &[[&str; 3]] = &[
    [r"orders\..*", "orders.eu", "my-orders.eu"],
    ["a|ab", "ab", "abb"],
    [r"\Qorders.eu\E.*", "orders.eu-1", "orders-eu"],
    [r"\Qa.b\E+", "a.bb", "a.ba.b"],
    [r"a\Q.*", "a.*", "ab"],
    [r"orders\.\w{1,64}", "orders.eu", "orders."],
    [r"[\w.-]{1,249}", "a.b-c", "a b"],
    [r"[\w-.]+", "a-b.c", "a,"],
    ["[^[]", "a", "["],
    ["[]a]", "]", "b"],
    ["[a-]", "-", "b"],
    ["[a-z&&b]", "c", "A"],
    ["[a~~a]", "a", "b"],
    ["[+--a]", ",", "b"],
    ["[[:upper:][:^alnum:]]+", "A-", "a"],
    [r"\141\x62\x{63}\0", "abc\0", "abc"],
    [r"\<a\>", "<a>", "a"],
    ["a{", "a{", "a"],
    ["a{,2}", "a{,2}", "aa"],
    ["a{01}", "a{01}", "a"],
    ["a{2,}?", "aaa", "a"],
    ["a+(?i)?", "", "b"],
    ["a(?i)b|c", "C", "Ab"],
    ["((?i)a)b", "Ab", "AB"],
    ["(?i)a(?-i:b)[^c]", "Abd", "AbC"],
    ["(?P<1>a)(?<b>b)(?)", "ab", "a"],
    ["(?s).(?-s).", "\na", "a\n"],
    ["(?m)a$\n^b", "a\nb", "ab"],
    [r"\Aa\b-\B-\z", "a--", "a-"],
    [r"\s", " ", "\x0b"],
    [r"\p{Lu}\PL\p{^Greek}", "A1a", "a1a"],
    [r"[\x{d800}-\x{dfff}a]|\x{d800}", "a", "b"],
];

const INVALID: &[&str] = &[
    "(",
    "a)(b",
    "[a",
    "[]",
    "[b-a]",
    r"[a-\d]",
    r"[\b]",
    "[[:Alpha:]]",
    "*",
    "(|*)",
    "a**",
    "a++",
    "a{2}{3}",
    "{*",
    "a{1001}",
    "a{2,1}",
    "a{99999999999}",
    "(?x)a",
    "(?u)a",
    "(?i-)a",
    "(?=a)",
    "(?P<a>a)(?P<a>b)",
    "(?P<a.b>a)",
    r"\",
    r"\1",
    r"\8",
    r"\E",
    r"\Z",
    r"\C",
    r"\u0061",
    r"\x6",
    r"\x+1",
    r"\x{}",
    r"\x{110000}",
    r"\p{latin}",
    r"\p{Alphabetic}",
    r"\p{L",
];

#[test]
fn patterns_have_the_meaning_that_re2j_gives_them() {
    for alphabet in [Alphabet::Ascii, Alphabet::Unicode] {
        for [pattern, matching, other] in VALID {
            let regex = compile(pattern, alphabet).expect(pattern);

            assert!(regex.is_match(matching), "{pattern} {matching}");
            assert!(!regex.is_match(other), "{pattern} {other}");
        }
    }
}

#[test]
fn patterns_that_re2j_refuses_are_refused() {
    for pattern in INVALID {
        assert!(compile(pattern, Alphabet::Ascii).is_none(), "{pattern}");
    }
}

#[test]
fn only_unicode_classes_and_negations_match_beyond_ascii() {
    let matches = |pattern| compile(pattern, Alphabet::Unicode).map(|regex| regex.is_match("é"));

    assert_eq!([r"\pL", r"\W", ".", "(?i)É"].map(matches), [Some(true); 4]);
    assert_eq!([r"\w", "[[:alpha:]]"].map(matches), [Some(false); 2]);
}

#[test]
fn the_size_limit_admits_any_class_at_the_length_of_a_topic_name() {
    assert!(compile(r"\pL{1,249}", Alphabet::Ascii).is_some());
    assert!(compile("((a{1000}){1000}){1000}", Alphabet::Ascii).is_none());
}
