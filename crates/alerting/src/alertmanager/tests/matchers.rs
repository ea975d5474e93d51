use crate::alertmanager::matchers::{MatcherSpec, format_list, parse_list, parse_one};
use model::MatchOp;
use proptest::prelude::*;

#[test]
fn either_parser_may_accept_and_the_classic_one_wins() {
    for (text, expected) in [
        ("", "{}"),
        ("{}", "{}"),
        ("severity =~ warning|info", r#"{severity=~"warning|info"}"#),
        (r#"{a="x,y", b!=two words,}"#, r#"{a="x,y",b!="two words"}"#),
        ("a=", r#"{a=""}"#),
        ("a==b", r#"{a="=b"}"#),
        (r#"a!~"\d+""#, r#"{a!~"\\d+"}"#),
        (r#"a="\t""#, r#"{a="\\t"}"#),
        (r#"service.name="\t\u00e9\x41\101""#, "{service.name=\"\t\u{e9}AA\"}"),
        (r#"{"a b"=c, größe != groß}"#, r#"{"a b"="c",größe!="groß"}"#),
    ] {
        assert_eq!(format_list(&parse_list(text).unwrap()), expected, "{text}");
    }
    for text in ["a", "=b", "a=\"b", "a=b\"", "a=b,,c=d", "a.b=", "a.b=c d", "{a.b=c", r#"a.b="\q""#, r#"a.b="\xff""#] {
        assert!(parse_list(text).is_err(), "{text}");
    }
    assert_eq!(parse_one("a=b,c=d").unwrap().value, "b,c=d");
    assert!(parse_one("{a=b}").is_err() && parse_one("a.b=c,d=e").is_err());
}

proptest! {
    #[test]
    fn a_printed_matcher_reads_back(name in "[a-z.é {=\"]{1,6}", value in "[a-z\\\\\n\",{} é]{0,8}", op in 0..4usize) {
        let spec = MatcherSpec::new(&name, [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex][op], value);
        prop_assert_eq!(parse_list(&format_list([&spec, &spec])), Ok(vec![spec.clone(), spec]));
    }

    #[test]
    fn no_text_makes_a_parser_panic(text in "[a=~!\"\\\\,{} éxu0]{0,12}") {
        if let Ok(specs) = parse_list(&text) {
            prop_assert!(specs.len() <= text.len());
        }
    }
}
