//! The health of a workspace at its limits.

use crate::support::scrape::json_of;
use crate::support::{Caller, Single, ctl, eventually, eventually_async, now_ms, series};

#[tokio::test]
async fn a_workspace_is_degraded_while_a_limit_refuses_its_samples_and_no_other_is() {
    let node = Single::start(&[]);
    let caller = Caller::unpooled(&node.url);
    let health = |id: &str| json_of(node.port, &format!("/workspaces/{id}/api/v1/status/health"))["data"].take();
    for (limit, kind) in [("max_series", "series_limited"), ("ingestion_rate", "rate_limited")] {
        let id = caller.create_workspace().await;
        ctl(&node.url, &["limits", &id, "--set", &format!("{limit}=1")]).unwrap();
        let is_refused = async || {
            let new = (0..200).map(|n| series(&[("__name__", "m"), ("n", &format!("{n} {}", now_ms()))], &[(now_ms(), 1.0)]));
            let (status, _) = caller.write_once(0, &format!("/workspaces/{id}/api/v1/write"), new.collect()).await;
            status.is_client_error().then_some(())
        };
        eventually_async("the limit applies", is_refused).await;
        let found = eventually("the health names the limit", || Some(health(&id)).filter(|found| found["problems"][0]["kind"] == kind));
        assert_eq!([&found["verdict"], &health("default")["verdict"]], ["degraded", "healthy"]);
        let status =
            eventually("the cluster is healthy", || ctl(&node.url, &["status"]).ok().filter(|status| status["verdict"] == "healthy"));
        assert!(status["notes"].to_string().contains(&id), "{status}");
        ctl(&node.url, &["limits", &id, "--set", &format!("{limit}=100000")]).unwrap();
        eventually("a higher limit ends the problem", || (health(&id)["verdict"] == "healthy").then_some(()));
    }
}
