//! The comparison with promtool and Prometheus is `node/tests/clients/yaml_files.py`.

use super::*;
use proptest::prelude::*;
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Fields {
    text: Option<String>,
    number: Option<u64>,
    flag: Option<bool>,
    list: Option<Vec<String>>,
}

fn fields(text: &str) -> Fields {
    from_slice(text.as_bytes()).unwrap()
}

fn error(text: &str) -> String {
    from_slice::<Fields>(text.as_bytes()).unwrap_err().to_string()
}

#[test]
fn a_string_field_gets_the_text_as_written() {
    for text in ["007", "no", "off", "1234e567", ".inf", "1.10", "0x1F", "1_000", "000000000000", "2001-01-01", "123456789012345678901234"]
    {
        assert_eq!(fields(&format!("text: {text}")).text.as_deref(), Some(text));
    }
    for (written, text) in [("'null'", "null"), ("!!str ~", "~"), ("!!binary YQ==", "a"), ("|\n  a", "a"), ("|\n  a\n", "a\n")] {
        assert_eq!(fields(&format!("text: {written}")).text.as_deref(), Some(text), "{written}");
    }
}

#[test]
fn an_empty_value_is_the_zero_value_and_an_absent_key_the_default() {
    let zero = Fields { text: Some(String::new()), number: Some(0), flag: Some(false), list: Some(Vec::new()) };
    assert_eq!(fields("text:\nnumber: ~\nflag: null\nlist:"), zero);
    assert_eq!(fields("{text: , number: , flag: , list: }"), zero);
    assert_eq!(fields("{}"), Fields::default());
}

#[test]
fn numbers_and_booleans_have_the_spellings_of_yaml_1_1() {
    for (text, number) in [("1e6", 1_000_000), ("1_000", 1000), ("0x10", 16), ("010", 8), ("0o17", 15), ("0b11", 3), ("+5", 5), ("09", 9)] {
        assert_eq!((fields(&format!("number: {text}")).number, whole_number(text)), (Some(number), Some(number)), "{text}");
    }
    for text in ["1.5", "-1", "1e30", ".inf", ".nan", "inf", "_1", "0x", "0x+1", "", "1é"] {
        assert_eq!(whole_number(text), None, "{text}");
    }
    assert_eq!(["yes", "On", "TRUE", "n", "off", "1"].map(boolean), [Some(true), Some(true), Some(true), Some(false), Some(false), None]);
}

#[test]
fn only_the_first_document_is_read_and_further_content_is_reported() {
    for (rest, line) in [("", None), ("---\n", None), ("...\n---\n# end\n", None), ("---\ntext: b\n", Some(3)), ("---\n[", Some(3))] {
        let document = parse(format!("text: a\n{rest}").as_bytes(), Dialect::Standard).unwrap();
        assert_eq!((document.root.get("text").and_then(Node::as_text), document.ignored_from_line), (Some("a"), line), "{rest}");
    }
    assert!(parse(b"# nothing", Dialect::Standard).unwrap().root.is_null());
}

#[test]
fn byte_order_marks_and_utf_16_are_decoded() {
    let text = "\u{FEFF}text: ü😀\r\n";
    let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
    for bytes in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        assert_eq!(from_slice::<Fields>(&bytes).unwrap().text.as_deref(), Some("ü😀"));
    }
    assert_eq!(decode(b"a: 1\nb: \xFC").unwrap_err().to_string(), "line 2: the text is not valid UTF-8");
    assert_eq!(decode(b"\xFF\xFEa\0b").unwrap_err().to_string(), "line 1: the text is not valid UTF-16");
    assert_eq!(decode(b"\xFE\xFF\0\n\xD8\0\0a").unwrap_err().to_string(), "line 2: the text is not valid UTF-16");
    assert!(matches!(decode("\u{FEFF}\u{FEFF}\u{FFFD}".as_bytes()), Ok(std::borrow::Cow::Borrowed("\u{FEFF}\u{FFFD}"))));
    assert_eq!(decode_lossy(b"\xEF\xBB\xBFa\xFC"), "a\u{FFFD}");
}

#[test]
fn quoted_text_reads_back() {
    let text = "a\"\\\n\t\u{85}\u{FEFF}ü #: ";
    assert_eq!(print::quoted(text), r#""a\"\\\n\u0009\u0085\uFEFFü #: ""#);
    assert_eq!(fields(&format!("text: {}", print::quoted(text))).text.as_deref(), Some(text));
}

#[test]
fn escaped_apostrophes_and_comments_without_a_space_are_accepted() {
    let read = fields("# ü\ntext: \"can\\'t \\\\' \\\"\\'\"#note\nlist: ['a\\', \"\\'\"]#note\n");
    assert_eq!((read.text.as_deref(), read.list), (Some("can't \\' \"'"), Some(vec!["a\\".to_owned(), "'".to_owned()])));
}

#[test]
fn merge_keys_follow_the_dialect() {
    let text = "- &a {k: a, x: a}\n- &b {k: b, x: b, y: b}\n- {k: own, <<: [*a, *b]}\n- {<<: *a, k: own}";
    let read = |dialect| Vec::<BTreeMap<String, String>>::deserialize(&parse(text.as_bytes(), dialect).unwrap().root).unwrap();
    let values = |mapping: &BTreeMap<String, String>| mapping.values().cloned().collect::<Vec<_>>().join(" ");
    assert_eq!(read(Dialect::Standard)[2..].iter().map(values).collect::<Vec<_>>(), ["own a b", "own a"]);
    assert_eq!(read(Dialect::Configuration)[2..].iter().map(values).collect::<Vec<_>>(), ["a a b", "own a"]);
}

#[test]
fn many_aliases_are_accepted_but_expansion_and_depth_are_bounded() {
    assert_eq!(fields(&format!("text: &a x\nlist: [{}]", "*a, ".repeat(10_000))).list.unwrap().len(), 10_000);
    let levels = |count: usize, width: usize| {
        let level = |n: usize| format!("- &l{} [{}]\n", n + 1, format!("*l{n}, ").repeat(width));
        format!("- &l0 x\n{}", (0..count).map(level).collect::<String>())
    };
    let cause = |text: &str| parse(text.as_bytes(), Dialect::Standard).unwrap_err().cause;
    assert_eq!(cause(&levels(12, 10)), Cause::TooLarge);
    assert_eq!(cause(&format!("- &a {}\n- [{}]", "x".repeat(100_000), "*a, ".repeat(1000))), Cause::TooLarge);
    assert_eq!(cause(&levels(200, 1)), Cause::TooDeep);
    assert_eq!(cause(&"[".repeat(100_000)), Cause::TooDeep);
    assert_eq!(cause("&a [*a]"), Cause::RecursiveAlias);
}

#[test]
fn errors_name_the_line_and_the_cause() {
    for (text, expected) in [
        ("flag: y\ntext: 'a", "line 2: unclosed quote"),
        ("text: a\n\ntext: b", "line 3: key \"text\" is already defined at line 1"),
        ("flag: y\ntext: {{ $value }}", "line 2: a key must be text; put a value that starts with { or [ in quotes"),
        ("flag: y\ntext: a\u{1}", "line 2: control character U+0001 is not allowed"),
        ("flag: y\n<<: a", "line 2: the merge key << takes a mapping or a list of mappings"),
        ("flag: y\nnumber: !!int a", "line 2: the value is not a valid !!int"),
        ("flag: y\nlist:\n- a\n- [b]", "line 4: invalid type: a list, expected a string"),
        ("flag: y\ntexts:\n  a", "line 2: unknown field `texts`, expected one of `text`, `number`, `flag`, `list`"),
        ("- a", "line 1: expected a mapping of names to values"),
    ] {
        assert_eq!(error(text), expected);
    }
}

proptest! {
    #[test]
    fn no_input_panics(text in r#"(text|list|[-:?,\[\]{}#|>!%'"\\ \t\n\rü\u{FEFF}]|&a |\*a |<<: |: |\n  |\n---\n){0,24}"#) {
        if let Err(error) = from_slice::<Fields>(text.as_bytes()) {
            prop_assert!(error.line > 0, "{error}");
        }
    }
}
