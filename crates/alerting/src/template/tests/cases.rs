//! Templates with their results. `oracle` checks the same tables against promtool and amtool.

/// Annotations of an alert for `up{instance="db.example.com:9100", job="node"} 1234.5678`, evaluated at time 0.
pub(super) const RULE: &[(&str, &str)] = &[
    ("{{ $labels.job }}/{{ .Labels.missing }}/{{ $labels.__name__ }}", "node//up"),
    ("{{ $value }} {{ .Value | printf \"%.2f\" }}", "1234.5678 1234.57"),
    ("{{ 1 | }}{{ print (2 |) | -}} {{ 1_000 }} {{ 017 }} {{ -.5e+1 }} {{ printf \"%+f\" 1 }}", "121000 15 -5 %!f(int=+1)"),
    ("{{ $labels }}", "map[__name__:up instance:db.example.com:9100 job:node]"),
    ("{{ $externalLabels.region }} {{ $externalURL }}", "eu http://p.test/a"),
    ("{{ 1e6 }} {{ 123456789.0 }} {{ 1e21 }} {{ 0.00001 }} {{ 1.0 }} {{ 0x10 }} {{ 'a' }}", "1e+06 1.23456789e+08 1e+21 1e-05 1 16 97"),
    (
        "{{ humanize $value }} {{ humanize 0.00012 }} {{ humanize \"1e30\" }} {{ humanize -999.99 }} {{ humanize 0 }}",
        "1.235k 120u 1e+06Y -1000 0",
    ),
    ("{{ humanize1024 1048576 }} {{ humanize1024 0.5 }} {{ humanize \"+Inf\" }} {{ humanizePercentage \"NaN\" }}", "1Mi 0.5 +Inf NaN%"),
    ("{{ humanizePercentage 0.123456 }} {{ humanizePercentage 123456 }}", "12.35% 1.235e+07%"),
    ("{{ humanizeDuration 90061 }}|{{ humanizeDuration -61 }}|{{ humanizeDuration 1.23456 }}", "1d 1h 1m 1s|-1m 1s|1.235s"),
    ("{{ humanizeDuration 0.0012 }} {{ humanizeDuration 0 }} {{ humanizeDuration -5 }}", "1.2ms 0s -5s"),
    ("{{ humanizeTimestamp 1435065584.128 }}", "2015-06-23 13:19:44.128 +0000 UTC"),
    ("{{ (toTime 1435065584).Format \"Mon Jan _2 3:04PM 06\" }}", "Tue Jun 23 1:19PM 15"),
    ("{{ parseDuration \"1h30m\" }}", "5400"),
    ("{{ stripPort $labels.instance }} {{ stripPort \"[::1]:80\" }} {{ stripPort \"::1\" }}", "db.example.com ::1 ::1"),
    ("{{ stripDomain $labels.instance }} {{ stripDomain \"192.0.2.1:80\" }} {{ stripDomain \"a.b\" }}", "db:9100 192.0.2.1:80 a"),
    (
        "{{ title \"aa bB c-d e_f g.h 1st it's x..y\" }} {{ toUpper \"straße\" }} {{ toLower \"ÄB\" }}",
        "Aa BB C-D E_f G.h 1St It's X..Y STRAßE äb",
    ),
    ("{{ reReplaceAll \"(.*):(?P<p>\\\\d+)\" \"${p}@$1 $$ $1x $\" $labels.instance }}", "9100@db.example.com $  $"),
    (
        "{{ reReplaceAll \"x*\" \"-\" \"axbä\" }} {{ reReplaceAll \"^a|.$\" \"\" \"aab\" }} {{ reReplaceAll \"\\\\w\" \"_\" \"aä\" }}",
        "-a-b-ä- a _ä",
    ),
    ("{{ match \"exam\" $labels.instance }} {{ match \"a.b\" \"a\\nb\" }}", "true false"),
    ("{{ graphLink \"up{a='b c'}\" }} {{ tableLink \"up\" }}", "/graph?g0.expr=up%7Ba%3D%27b+c%27%7D&g0.tab=0 /graph?g0.expr=up&g0.tab=1"),
    ("{{ with query \"up\" }}{{ . | first | value }} {{ . | first | label \"job\" }} {{ len . }}{{ end }}", "1234.5678 node 1"),
    ("{{ range query \"up\" | sortByLabel \"job\" }}{{ .Labels.job }}={{ .Value }}{{ strvalue . }}{{ end }}", "node=1234.5678"),
    ("{{ define \"x\" }}{{ .arg0 }}{{ .arg1 }}{{ .arg2 }}{{ end }}{{ template \"x\" (args 1 \"b\") }}", "1b<no value>"),
    ("{{ range $k, $v := $labels }}{{ if eq $k \"__name__\" }}{{ continue }}{{ end }}{{ $k }}{{ break }}{{ end }}", "instance"),
    ("{{ $x := 0 }}{{ range $i := 3 }}{{ $x = $i }}{{ end }}{{ $x }}{{ range 0 }}{{ else }}e{{ end }}", "2e"),
    ("{{ $x := 1 }}{{ if $x := 2 }}{{ $x }}{{ end }}{{ $x }}{{ with \"\" }}a{{ else with \"b\" }}{{ . }}{{ end }}", "21b"),
    ("{{ if lt $value 1.0 }}a{{ else if gt $value 2000.0 }}b{{ else }}c{{ end }} {{- /* }} */ -}} d", "cd"),
    ("{{ or $labels.missing \"x\" }} {{ and 0 (index $labels 1) }} {{ not 1 }} {{ \"p\" | or \"\" }} {{ eq 1 2 1 }}", "x 0 false p true"),
    ("{{ slice $labels.job 1 3 }} {{ index $labels \"job\" }} {{ len $labels.job }} {{ print 1 2 \"a\" 3 }}", "od node 4 1 2a3"),
    (
        "{{ printf \"%d %s %.1f %5s|%-5s|%05d %+d\" $value 1 \"ab\" \"a\" \"b\" -42 1 }}",
        "%!d(float64=1234.5678) %!s(int=1) %!f(string=a)     a|b    |-0042 +1",
    ),
    (
        "{{ printf \"%e %g %.3g %8.2f %x %#x %q %c %t %T %%\" $value $value $value $value \"hi\" 255 \"a\\n\" 65 true 1.5 }}",
        "1.234568e+03 1234.5678 1.23e+03  1234.57 6869 0xff \"a\\n\" A true float64 %",
    ),
    (
        "{{ printf \"%d\" }} {{ printf \"a\" 1 }} {{ printf \"%[2]d%[1]d\" 1 2 }} {{ printf \"%*d\" 3 1 }} {{ printf \"%.0f%\" 2.5 }}",
        "%!d(MISSING) a%!(EXTRA int=1) 21   1 2%!(NOVERB)",
    ),
    (
        "{{ html \"<a&'\\\">\" }} {{ js \"a'<\" }} {{ urlquery \"a b&~\" }} {{ \"}}\" }}{{ `{{` }}",
        "&lt;a&amp;&#39;&#34;&gt; a\\'\\u003C a+b%26~ }}{{",
    ),
];

/// Like [`RULE`], with functions that the unit tests of promtool 3.5 cannot call.
pub(super) const RULE_BEYOND_PROMTOOL: &[(&str, &str)] = &[
    ("{{ externalURL }} {{ pathPrefix }}", "http://p.test/a /a"),
    ("{{ toDuration 3725.5 }} {{ toDuration 0 }} {{ toDuration 0.0015 }} {{ toDuration -60 }}", "1h2m5.5s 0s 1.5ms -1m0s"),
    ("{{ toDuration 90 | humanizeDuration }} {{ now }} {{ urlQueryEscape \"a b\" }} {{ parseDuration \"-1m\" }}", "1m 30s 0 a+b -60"),
];

/// Templates that Go refuses to parse, with a part of our message.
pub(super) const INVALID: &[(&str, &str)] = &[
    ("{{ if 1 }}", "unexpected EOF"),
    ("{{ end }}", "unexpected {{end}}"),
    ("{{ else }}", "unexpected {{else}}"),
    ("{{ if 1 }}{{ else }}{{ else }}{{ end }}", "unexpected {{else}}"),
    ("{{ range 1 }}{{ else if 1 }}{{ end }}", "unexpected {{else}}"),
    ("{{ if 1 }}{{ define \"a\" }}{{ end }}{{ end }}", "unexpected <define>"),
    ("a\n{{ $label.job }}", ":2: undefined variable \"$label\""),
    ("{{ if 1 }}{{ $x := 1 }}{{ end }}{{ $x }}", "undefined variable"),
    ("{{ define \"a\" }}{{ $labels }}{{ end }}", "undefined variable"),
    ("{{ $value | humanise }}", "function \"humanise\" not defined"),
    ("{{ toJson . }}", "not defined"),
    ("{{ $value }", "unclosed action"),
    ("{{ \"a }}", "unclosed action"),
    ("{{ break }}", "outside {{range}}"),
    ("{{ 1 | 2 }}", "non executable command"),
    ("{{ define \"a\" }}1{{ end }}{{ define \"a\" }}2{{ end }}", "multiple definition"),
    ("{{ }}", ""),
    ("{{ (1 }}", ""),
    ("{{ 1) }}", ""),
    ("{{ if }}{{ end }}", ""),
    ("{{ $labels.a-b }}", ""),
    ("{{ $labels[\"a\"] }}", ""),
    ("{{ 'ab' }}", ""),
    ("{{ \"\\d\" }}", ""),
    ("{{ {{ $value }} }}", ""),
    ("{{ $labels. job }}", ""),
    ("{{ $labels.job. }}", ""),
    ("{{ $value\"a\" }}", ""),
    ("{{ printf\"%d\" 1 }}", ""),
    ("{{ humanize($value) }}", ""),
    ("{{ \"a\".b }}", ""),
    ("{{ ..a }}", ""),
    ("{{ printf \"%d\", 1 }}", ""),
    ("{{ /* a */ }}", ""),
    ("{{/* a */ 1}}", ""),
    ("{{ 1 || 2 }}", ""),
    ("{{ print 1len }}", "unexpected \"1len\""),
    ("{{ 08 }}", ""),
    ("{{/*/}}", ""),
    ("{{ $value=1 }}", ""),
];

/// Text templates over `tests::data()`.
pub(super) const TEXT: &[(&str, &str)] = &[
    ("{{ .Receiver }} {{ .Status | toUpper }} {{ len .Alerts.Firing }}/{{ .Alerts.Resolved | len }}", "team\\.a FIRING 1/1"),
    ("{{ range .CommonLabels.SortedPairs }}{{ .Name }}={{ .Value }};{{ end }}", "alertname=Down;Zone=a;job=db;"),
    (
        "{{ .CommonLabels }}|{{ .CommonLabels.SortedPairs }}|{{ .CommonLabels.Names }}",
        "alertname=Down, Zone=a, job=db|alertname=Down, Zone=a, job=db|[alertname Zone job]",
    ),
    ("{{ with .CommonLabels.Remove .GroupLabels.Names }}{{ .Values | join \" \" }}{{ end }}", "a db"),
    ("{{ (.CommonLabels.Remove (stringSlice \"job\")).SortedPairs.Values }} [{{ .CommonAnnotations.missing }}]", "[Down a] []"),
    ("{{ (index .Alerts 0).StartsAt }}|{{ (index .Alerts 0).EndsAt }}", "2024-03-09 16:05:06.12 +0000 UTC|0001-01-01 00:00:00 +0000 UTC"),
    (
        "{{ with index .Alerts 1 }}{{ .EndsAt.Sub .StartsAt }} {{ (.EndsAt.Sub .StartsAt).Minutes }} {{ .EndsAt.After .StartsAt }}{{ end }}",
        "1h30m0s 90 true",
    ),
    (
        "{{ with (index .Alerts 0).StartsAt }}{{ .Unix }} {{ .UnixMilli }} {{ .Month }} {{ .Weekday }} {{ .YearDay }} {{ .IsZero }}{{ end }}",
        "1710000306 1710000306120 March Saturday 69 false",
    ),
    (
        "{{ with (index .Alerts 0).StartsAt }}{{ (.Add 28800e9).Format \"2006-01-02 15:04:05.000\" }} {{ .Truncate 3600e9 }}{{ end }}",
        "2024-03-10 00:05:06.120 2024-03-09 16:00:00 +0000 UTC",
    ),
    (
        "{{ (index .Alerts 0).StartsAt.AddDate 0 -1 22 | date \"Monday, January 2 002 __2 _2006 Month pm ,999 Z0700\" }}",
        "Saturday, March 2 062  62 _2024 Month pm ,12 Z",
    ),
    ("{{ (index .Alerts 0).StartsAt | tz \"Asia/Kolkata\" | date \"15:04 MST Z07:00 -07 -070000\" }}", "21:35 IST +05:30 +05 +053000"),
    ("{{ title \"hELLO wORLD\" }}|{{ trimSpace \" a \" }}|{{ urlUnescape \"a+b%2F\" }}", "Hello World|a|a b/"),
    (
        "{{ append (list 1) \"a\" }} {{ dict \"b\" 1 \"a\" (list) }} {{ dict \"b\" 1.5 \"a\" (list nil true) | toJson }}",
        "[1 a] map[a:[] b:1] {\"a\":[null,true],\"b\":1.5}",
    ),
    (
        "{{ .Alerts.Firing | toJson }}",
        r#"[{"status":"firing","labels":{"Zone":"a","alertname":"Down","instance":"0","job":"db"},"annotations":{"text":"\u003cb\u003e \u0026 \"c\""},"startsAt":"2024-03-09T16:05:06.12Z","endsAt":"0001-01-01T00:00:00Z","generatorURL":"http://p.test/?a=b c","fingerprint":"00"}]"#,
    ),
    (
        "{{ index .CommonLabels.SortedPairs 0 }} {{ printf \"%+v %q\" (index .GroupLabels.SortedPairs 0) .GroupLabels.Values }}",
        "{alertname Down} {Name:alertname Value:Down} [\"Down\"]",
    ),
];

/// HTML templates over `tests::data()`.
pub(super) const HTML: &[(&str, &str)] = &[
    (
        "<p title=\"{{ .CommonAnnotations.text }}\">{{ .CommonAnnotations.text }}</p>",
        "<p title=\"&lt;b&gt; &amp; &#34;c&#34;\">&lt;b&gt; &amp; &#34;c&#34;</p>",
    ),
    (
        "{{ .CommonAnnotations.text | safeHtml }} {{ .CommonAnnotations.text | html }} {{ 1.5 }}",
        "<b> & \"c\" &lt;b&gt; &amp; &#34;c&#34; 1.5",
    ),
    ("{{ range .Alerts.Firing }}<a href=\"{{ .GeneratorURL }}\">{{ end }}", "<a href=\"http://p.test/?a=b%20c\">"),
    ("<a href=\"{{ \"javascript:x()\" }}\"><a href=\"{{ safeUrl \"tel:1\" }}\">", "<a href=\"#ZgotmplZ\"><a href=\"tel:1\">"),
    (
        "{{ define \"u\" }}/?r={{ .Receiver | urlquery }}&s={{ \"a b\" }}{{ end }}<a href=\"{{ template \"u\" . }}\">",
        "<a href=\"/?r=team%5C.a&s=a%20b\">",
    ),
    (
        "<script>f({{ .CommonAnnotations.text }}, {{ 1 }})</script><!-- {{ 1 }} -->",
        "<script>f(\"\\u003cb\\u003e \\u0026 \\\"c\\\"\",  1 )</script>",
    ),
    ("<p style=\"color: {{ \"red;x\" }}\" id={{ \"a b\" }}>{{ (dict).a }}", "<p style=\"color: ZgotmplZ\" id=a&#32;b>"),
];

/// Text templates over `tests::data()` whose execution fails, with a part of our message.
pub(super) const FAILING: &[(&str, &str)] = &[
    ("\n{{ .Labels }}", ":2: can't evaluate field Labels in type *template.Data"),
    ("{{ template \"missing\" . }}", "template \"missing\" not defined"),
    ("{{ index .Alerts 2 }}", "error calling index: index out of range: 2"),
    ("{{ gt 1.5 1 }}", "incompatible types for comparison"),
    ("{{ toUpper 1 }}", "expected string; got int"),
    ("{{ toUpper }}", "wrong number of args: want 1 got 0"),
    ("{{ .Alerts.Firing 1 }}", "wrong number of args"),
    ("{{ .Status 1 }}", "non-function"),
    ("{{ range .Status }}{{ end }}", "can't iterate"),
    ("{{ match \"(\" \"\" }}", "missing closing )"),
    ("{{ match \"(?=a)\" \"\" }}", "error parsing regexp"),
    ("{{ now | tz \"Mars/Base\" }}", "unknown time zone"),
    ("{{ dict 1 }}", "even number"),
    ("{{ urlUnescape \"%z\" }}", "invalid URL escape"),
];
