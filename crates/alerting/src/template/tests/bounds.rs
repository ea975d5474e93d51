//! No template panics, overflows the stack or exceeds its limits.

use super::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

fn cause(source: &str, is_html: bool) -> ExecuteCause {
    let parsed = parse::parse("", source, Functions::Alertmanager).unwrap();
    match run(&parsed, is_html) {
        Err(Error::Execute { cause, .. }) => cause,
        other => panic!("{source}: {other:?}"),
    }
}

const LIMITS: Limits = Limits { steps_max: 20_000, text_bytes_max: 64 << 10 };

fn run(parsed: &Parsed, is_html: bool) -> Result<String, Error> {
    let environment = Environment { shared: None, limits: LIMITS, now_ms: 0, external_url: "", query: None };
    if is_html {
        execute::html(parsed, &data().to_value(), &environment).0
    } else {
        execute::text(parsed, &data().to_value(), &environment).0
    }
}

#[test]
fn endless_work_uses_up_the_steps() {
    let doubling: String =
        (0..40).map(|i| format!(r#"{{{{define "{i}"}}}}{{{{template "{0}"}}}}{{{{template "{0}"}}}}{{{{end}}}}"#, i + 1)).collect();
    for source in [
        "{{range 9223372036854775807}}{{end}}",
        "{{range 1000}}{{range 1000}}{{range 1000}}{{end}}{{end}}{{end}}",
        &format!(r#"{doubling}{{{{define "40"}}}}{{{{end}}}}{{{{template "0"}}}}"#),
        "{{$x := list}}{{range 1000}}{{$x = append $x 1}}{{end}}",
        r#"{{$x := printf "%9999s" ""}}{{range 100}}{{$y := toUpper $x}}{{end}}"#,
        r#"{{match "(a{1,30}){1,30}b" (printf "%9999s" "")}}"#,
        r#"{{range $i := 500}}{{$y := match (print $i) ""}}{{end}}"#,
    ] {
        for is_html in [false, true] {
            assert_eq!(cause(source, is_html), ExecuteCause::TooManySteps { steps_max: LIMITS.steps_max }, "{source}");
        }
    }
}

#[test]
fn short_pieces_of_markup_pay_for_their_memory() {
    let source = "{{range 2000}}a{{end}}";
    assert_eq!(cause(source, true), ExecuteCause::TooManySteps { steps_max: LIMITS.steps_max });
    let length = |source, is_html| run(&parse::parse("", source, Functions::Alertmanager).unwrap(), is_html).unwrap().len();
    assert_eq!(length(source, false), 2000);
    assert_eq!(length("{{range 450}}{{1}}a{{end}}", true), 900);
}

#[test]
fn texts_and_output_are_bounded() {
    for source in [
        r#"{{$x := "ab"}}{{range 60}}{{$x = print $x $x}}{{end}}"#,
        r#"{{$x := printf "%9999s" ""}}{{range 10}}{{$x}}{{end}}"#,
        r#"{{$x := printf "%999s" ""}}{{$x = reReplaceAll "" $x $x}}"#,
        r#"{{$x := printf "%9999s" ""}}{{$x = join $x (stringSlice "" "" "" "" "" "" "" "" "")}}"#,
        r#"{{$x := list "aaaaaaaaaaaaaaaaaaaa"}}{{range 30}}{{$x = list $x $x}}{{end}}{{$x}}"#,
        r#"{{$x := "\\"}}{{range 60}}{{$x = js $x}}{{end}}"#,
    ] {
        for is_html in [false, true] {
            assert_eq!(cause(source, is_html), ExecuteCause::TooLong { bytes_max: LIMITS.text_bytes_max }, "{source}");
        }
    }
    assert!(cause(r#"{{printf "%999999999d" 1}}"#, false).to_string().contains("width or precision"));
}

#[test]
fn recursion_is_bounded() {
    for body in [r#"{{template "a"}}"#, r#"{{range 1}}{{with not (not (not 0))}}{{template "a"}}{{end}}{{end}}"#] {
        assert_eq!(cause(&format!(r#"{{{{define "a"}}}}{body}{{{{end}}}}{{{{template "a"}}}}"#), true), ExecuteCause::TooDeep);
    }
    assert_eq!(cause("{{$x := 1}}{{range 99}}{{$x = list $x}}{{end}}", false), ExecuteCause::ValueTooDeep);
    for source in [
        "{{if 1}}".repeat(10_000) + &"{{end}}".repeat(10_000),
        format!("{{{{if 0}}}}{}{{{{end}}}}", "{{else if 0}}".repeat(15_000)),
        format!("{{{{{}1{}}}}}", "(".repeat(100_000), ")".repeat(100_000)),
        format!("{{{{{}1{}}}}}", "(".repeat(70), ")".repeat(70)),
    ] {
        assert_eq!(Template::parse("", &source, Functions::Prometheus).unwrap_err().cause, ParseCause::TooDeep);
    }
    assert_eq!(Template::parse("", &"{{1}}".repeat(60_000), Functions::Prometheus).unwrap_err().cause, ParseCause::TooLarge);
}

#[test]
fn nested_loops_in_html_take_linear_time_to_escape() {
    let source = "{{range 1}}<b>".repeat(60) + &"{{end}}".repeat(60);
    assert_eq!(TemplateSet::new().expand_html(&source, &Value::default(), 0).unwrap(), "<b>".repeat(60));
}

fn one_of(words: &'static str) -> impl Strategy<Value = &'static str> + Clone {
    prop::sample::select(words.split(' ').collect::<Vec<_>>())
}

/// Calls of any function or method with any arguments.
fn expression() -> impl Strategy<Value = String> {
    let names: Vec<_> =
        [builtin::FUNCTIONS, functions::COMMON, functions::ALERTMANAGER].concat().iter().map(|function| function.0).collect();
    let constants = one_of(
        r#". $ $x nil 0 1 -1 9223372036854775807 -9223372036854775808 1e300 0.5 true "" "ä" "(a*)" "$1" "%+#08.3v%[9]*d%x" "Jan_2.999Z07:00ä" .Alerts .CommonLabels .GroupLabels.Names now"#,
    );
    constants.prop_map(str::to_owned).prop_recursive(3, 12, 3, move |inner| {
        let arguments = prop::collection::vec(inner.clone(), 0..4).prop_map(|arguments| arguments.join(" "));
        let method = one_of("Add AddDate Round Truncate Sub Format Remove Firing SortedPairs String UnixNano Abs Month");
        prop_oneof![
            (prop::sample::select(names.clone()), arguments.clone()).prop_map(|(name, arguments)| format!("({name} {arguments})")),
            (inner, method, arguments).prop_map(|(receiver, method, arguments)| format!("(({receiver}).{method} {arguments})")),
        ]
    })
}

fn check(source: &str) {
    for functions in [Functions::Prometheus, Functions::Alertmanager] {
        let Ok(parsed) = parse::parse("", source, functions) else { continue };
        for is_html in [false, true] {
            let result = run(&parsed, is_html);
            assert!(result.as_ref().map_or(0, String::len) <= LIMITS.text_bytes_max);
            assert_eq!(result, run(&parsed, is_html));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_call_stays_within_the_limits(expression in expression()) {
        check(&format!("{{{{$x := now}}}}{{{{range 3}}}}{{{{$x = {expression}}}}}{{{{$x}}}}{{{{end}}}}"));
    }

    #[test]
    fn any_action_is_parsed_or_refused(
        actions in prop::collection::vec(
            prop::collection::vec(one_of("if else end range with define block template break $x := = , | ( ) . .a \"a\" ' ` \" \\ - /* */ 1 0x ä {{ }} \n \t \t \t"), 0..5),
            1..4,
        )
    ) {
        check(&actions.iter().map(|tokens| format!("{{{{{}}}}}", tokens.concat())).collect::<String>());
    }

    #[test]
    fn any_markup_is_escaped_or_refused(
        pieces in prop::collection::vec(one_of("<a \t href= style= onload= \" ' > <script> </script> <style> <!-- --> /* / ` ${ } \\ url( &amp ä {{.Status}} {{1}}"), 0..12)
    ) {
        check(&pieces.concat());
    }

    #[test]
    fn any_format_and_layout_is_handled(format in "[-+#%0-9.*\\[\\]a-gvxä_Z: ]{0,12}", text in "[-+0-9:.JanZä ]{0,12}") {
        check(&format!("{{{{printf {format:?} -1.5 3 {text:?} .}}}}{{{{date {format:?} (toDate {format:?} {text:?})}}}}"));
    }
}
