//! Scrape targets that hang, never end, expand without end or send garbage.

use crate::support::{Single, eventually, get};
use serde_json::Value;
use std::io::Write;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

const TEXT: &str = "HTTP/1.1 200 OK\r\ncontent-type: text/plain; version=0.0.4\r\n";
/// The path of each kind of bad target, how many there are, and the errors of which each must have one.
const KINDS: [(&str, usize, &[&str]); 6] = [
    ("hangs", 200, &["timed out"]),
    ("drips", 100, &["timed out"]),
    ("streams", 10, &["body size limit exceeded", "memory for responses was full"]),
    ("expands", 10, &["body size limit exceeded", "memory for responses was full"]),
    ("garbage", 1, &["without a valid response"]),
    ("fails", 1, &["HTTP status 500"]),
];

async fn serve(stream: TcpStream, bomb: &[u8]) -> Option<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut request = String::new();
        while !request.ends_with("\r\n\r\n") {
            stream.read_line(&mut request).await.ok().filter(|bytes| *bytes > 0)?;
        }
        let (head, repeated, pause_ms): (String, &[u8], u64) = match request.split(['/', ' ']).nth(2)? {
            "hangs" => (String::new(), &[], 0),
            "drips" => (format!("{TEXT}\r\n"), b"m 1\n", 200),
            "streams" => (format!("{TEXT}\r\n"), &[b'#'; 16 << 10], 0),
            "expands" => (format!("{TEXT}content-encoding: gzip\r\n\r\n"), bomb, 0),
            "garbage" => ("SSH-2.0\r\n\r\n".to_owned(), &[], 0),
            "fails" => ("HTTP/1.1 500 X\r\ncontent-length: 0\r\n\r\n".to_owned(), &[], 0),
            _ => (format!("{TEXT}content-length: 7\r\n\r\ngood 1\n"), &[], 0),
        };
        stream.write_all(head.as_bytes()).await.ok()?;
        if !repeated.is_empty() {
            loop {
                stream.write_all(repeated).await.ok()?;
                tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            }
        }
    }
}

async fn start_targets() -> u16 {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(&vec![b'#'; 16 << 20]).unwrap();
    let bomb: &'static [u8] = encoder.finish().unwrap().leak();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, bomb));
        }
    });
    port
}

fn config(port: u16) -> String {
    let job = |name: &str, count: usize| {
        let group = |n| format!("{{targets: ['127.0.0.1:{port}'], labels: {{number: '{n}', __metrics_path__: /{name}/{n}}}}}");
        format!("- {{job_name: {name}, static_configs: [{}]}}\n", (0..count).map(group).collect::<Vec<_>>().join(", "))
    };
    let bad: String = KINDS.iter().map(|(name, count, _)| job(name, *count)).collect();
    format!("global: {{scrape_interval: 4s, scrape_timeout: 3s}}\nscrape_configs:\n{}{bad}", job("good", 1))
}

fn data(node: &Single, path: &str) -> Option<Value> {
    Some(serde_json::from_str::<Value>(&get(node.port, path)?.1).ok()?["data"].take())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn hundreds_of_bad_targets_get_clear_errors_cost_bounded_memory_and_delay_no_other() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, config(start_targets().await)).unwrap();
    let flag = format!("--scrape.config-file={}", file.path().display());
    let node = Single::start(&[&flag, "--storage.memory=256MiB", "--scrape.body-size-limit=8MiB"]);

    let targets = eventually("every target was scraped", || {
        let targets = data(&node, "/api/v1/targets?state=active")?["activeTargets"].as_array()?.clone();
        let count = 1 + KINDS.iter().map(|(_, count, _)| count).sum::<usize>();
        (targets.len() == count && targets.iter().all(|target| target["health"] != "unknown")).then_some(targets)
    });
    for (name, _, errors) in KINDS {
        for target in targets.iter().filter(|target| target["scrapePool"] == name) {
            let error = target["lastError"].as_str().unwrap();
            let is_expected = errors.iter().any(|want| error.contains(want)) || name == "drips" && error.contains("memory for responses");
            assert!(target["health"] == "down" && is_expected, "{target}");
        }
    }

    let samples = eventually("the healthy target has five samples", || {
        let values = data(&node, "/api/v1/query?query=up%7Bjob%3D%22good%22%7D%5B10m%5D")?["result"][0]["values"].as_array()?.clone();
        (values.len() >= 5).then_some(values)
    });
    assert!(samples.iter().all(|sample| sample[1] == "1"), "{samples:?}");
    let steps: Vec<_> = samples.windows(2).map(|pair| (pair[1][0].as_f64().unwrap() - pair[0][0].as_f64().unwrap()).round()).collect();
    assert!(steps.iter().all(|step| *step == 4.0), "a slot was missed: {steps:?}");
    let sums = data(&node, "/api/v1/query?query=sum(up)").unwrap();
    assert_eq!(sums["result"][0]["value"][1], "1", "only the healthy target is up");
    let peak_kib = node.proc_numbers("status", "VmHWM:")[0];
    assert!(peak_kib < 256 << 10, "{peak_kib} KiB");
}
