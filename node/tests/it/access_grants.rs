//! Access that could outlast its permission: reused workspace IDs, rules that read other workspaces, scrapers, and restored credentials.

use crate::support::scrape::scraper;
use crate::support::{
    AS_ROOT, Caller, Machines, ROOT_KEY, Secured, Up, Who, World, audit, backup_job, ctl_command, ctl_text, eventually_async,
};
use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

const GROUP: &str = "{name: g, interval: 1s, source_tenants: [default], rules: [{record: r, expr: 'vector(1)'}]}";

fn statement(effect: &str, action: &str, resource: &str) -> Value {
    json!({"Effect": effect, "Action": action, "Resource": resource})
}

/// Starts a node with the source `lab` and a backup store, both in `shared`. Also returns a client of the root user.
async fn start(shared: &TempDir) -> (Secured, Caller) {
    let folder = shared.path().display();
    std::fs::write(shared.path().join("sources.yml"), "sources: [{name: lab, networks: [127.0.0.1/32], ports: [1]}]").unwrap();
    std::fs::create_dir_all(shared.path().join("store")).unwrap();
    let flags = [format!("--scrape.sources-file={folder}/sources.yml"), format!("--backup.url=file://{folder}/store")];
    let node = Secured::start(&[&flags[0], &flags[1], "--self-metrics.interval=0"]).await;
    let root = Caller::root(&node.world.url);
    (node, root)
}

async fn has_warning(root: &Caller) -> bool {
    root.data("/cluster/status").await["warnings"].to_string().contains("lost the permission")
}

/// Returns the kind, the author's name and whether it has lapsed, for each grant.
async fn grants(who: &Caller, path: &str) -> Value {
    let summary = |grant: &Value| json!([grant["kind"], grant["author"].as_str().unwrap().rsplit('/').next(), grant["lapsed"].is_string()]);
    who.data(path).await.as_array().unwrap().iter().map(summary).collect()
}

#[tokio::test]
async fn choosing_an_id_names_the_policies_that_match_it() {
    let shared = tempfile::tempdir().unwrap();
    let (node, _) = start(&shared).await;
    for (user, resource) in [("a", "workspace/team"), ("b", "workspace/te*"), ("c", "rulegroupsnamespace/team/n"), ("d", "workspace/*")] {
        node.user(user, statement("Allow", "aps:*", &format!("arn:aws:aps:*:*:{resource}"))).await;
    }
    let output = ctl_command(&node.world.url, &[AS_ROOT, "workspace", "create", "--id", "team"]).output().unwrap();
    let (names, warning) = ("user/a/own, user/b/own, user/c/own", String::from_utf8(output.stderr).unwrap());
    assert_eq!(warning, format!("warning: existing policies apply to workspace team: {names}\n"));
    assert_eq!(audit(&node.world, "action=flotilla:ChangeCluster").await[0]["target"]["matchingPolicies"], names);
}

#[tokio::test]
async fn creating_or_deleting_a_user_or_role_names_the_policies_that_allow_its_name() {
    let node = Secured::start(&[]).await;
    let send = async |method: Method, path: &str, body: Value| {
        let request = node.world.client.request(method, format!("{}/{path}", node.world.url)).json(&body);
        Who::Root.sign(request).send().await.unwrap().error_for_status().unwrap().json::<Value>().await.unwrap()
    };
    let user = |name: &str| format!("arn:aws:iam::000000000000:user/{name}");
    let policy = |statements: Value| json!({"Version": "2012-10-17", "Statement": statements}).to_string();
    let about = |effect: &str, principal: &str| {
        let mut statement = statement(effect, "aps:QueryMetrics", "arn:aws:aps:us-east-1:000000000000:workspace/default");
        statement["Principal"] = json!({"AWS": principal});
        statement
    };
    let mut by_pattern = about("Allow", "*");
    by_pattern["Condition"] = json!({"StringLike": {"aws:PrincipalArn": user("ci-*")}});
    let session = about("Allow", "arn:aws:sts::000000000000:assumed-role/ops/night");
    let document = policy(json!([about("Allow", &user("agent")), about("Deny", &user("denied")), by_pattern, session]));
    send(Method::PUT, "workspaces/default/policy", json!({"policyDocument": document})).await;
    let trust = policy(json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": user("agent")}}));
    let (one, both) = (json!(["workspace/default"]), json!(["workspace/default", "role/ops"]));
    for (command, fields, expected) in [
        ("create-user", json!({"name": "agent"}), &one),
        ("create-role", json!({"name": "ops", "trust": trust}), &one),
        ("delete-user", json!({"name": "agent"}), &both),
        ("create-user", json!({"name": "agent"}), &both),
        ("create-user", json!({"name": "ci-1"}), &one),
        ("create-user", json!({"name": "denied"}), &Value::Null),
        ("create-user", json!({"name": "ops"}), &Value::Null),
        ("delete-role", json!({"name": "ops"}), &one),
    ] {
        let answer = send(Method::POST, &format!("access/{command}"), fields.clone()).await;
        assert_eq!((&answer["matchingPolicies"], answer["warnings"].is_null()), (expected, expected.is_null()), "{command} {fields}");
    }
    let records = audit(&node.world, "action=flotilla:ChangeIdentities").await;
    assert_eq!(records.iter().filter(|record| record["target"]["matchingPolicies"] == "workspace/default, role/ops").count(), 2);
}

#[tokio::test]
async fn the_owner_lists_and_ends_the_rules_that_read_a_workspace_and_no_restore_undoes_it() {
    let shared = tempfile::tempdir().unwrap();
    let (node, root) = start(&shared).await;
    let (owner, rules, list) = (&node.owner, "/workspaces/reader/config/v1/rules/n", "/workspaces/default/grants");
    root.succeed(Method::PUT, "/cluster/workspaces/reader", "").await;
    node.user("ann", statement("Allow", "aps:*", "*")).await.succeed(Method::POST, rules, GROUP).await;
    owner.succeed(Method::POST, rules, "{name: other, rules: []}").await;
    assert_eq!((grants(owner, list).await, has_warning(&root).await), (json!([["rules", "ann", false]]), false));
    node.world.access("delete-user", json!({"name": "ann"})).await;
    owner.succeed(Method::POST, rules, GROUP.replace("name: g", "name: h")).await;
    assert_eq!(grants(owner, list).await, json!([["rules", "ann", true], ["rules", "owner", false]]));
    owner.succeed(Method::DELETE, &format!("{rules}/h"), "").await;
    assert_eq!((grants(owner, list).await, has_warning(&root).await), (json!([["rules", "ann", true]]), true));
    backup_job(&node.world.url, "create");
    let copy = backup_job(&node.world.url, "restore --workspace reader --as early");
    assert!(copy["credentials"].as_array().is_none_or(Vec::is_empty), "{copy}");
    assert_eq!(grants(owner, list).await, json!([["rules", "ann", true]]), "the copy has no grant");

    owner.send(Method::DELETE, &format!("{list}/rules/misspelt"), "").await.expect(404);
    owner.send(Method::DELETE, &format!("{list}/rules/reader"), "").await.expect(204);
    assert_eq!((grants(owner, list).await, has_warning(&root).await), (json!([]), false));
    let state = async || owner.data("/workspaces/reader/api/v1/rules").await.to_string();
    eventually_async("the rule fails", async || state().await.contains("is not allowed").then_some(())).await;
    owner.succeed(Method::POST, rules, GROUP.replace("name: g", "name: h")).await;
    assert_eq!(grants(owner, list).await, json!([["rules", "owner", false]]), "the group of ann has no grant");
    owner.succeed(Method::DELETE, &format!("{rules}/h"), "").await;
    assert_eq!(grants(owner, list).await, json!([]));

    let deny = statement("Deny", "aps:*", "arn:aws:aps:*:*:workspace/reader");
    let admin = node.user("admin", json!([statement("Allow", "*", "*"), deny])).await;
    let refused = admin.send(Method::POST, "/cluster/backups/latest/restore?workspace=reader&as=mine", "").await;
    assert!(refused.expect(403).text().contains("aps:QueryMetrics"));

    owner.succeed(Method::POST, &format!("{rules}/g/move?to=moved"), GROUP).await;
    assert_eq!(grants(owner, list).await, json!([["rules", "owner", false]]));
    assert_eq!(owner.data(list).await[0]["namespace"], "moved");
}

#[tokio::test]
async fn a_scraper_belongs_to_its_workspace_and_the_operator_ends_its_use_of_a_source() {
    let shared = tempfile::tempdir().unwrap();
    let (node, root) = start(&shared).await;
    let (all, list) = (statement("Allow", "aps:*", "*"), "/cluster/grants?source=lab");
    let ann = node.user("ann", json!([all, statement("Allow", "flotilla:UseScrapeSource", "*")])).await;
    let created = ann.succeed(Method::POST, "/scrapers", scraper("lab", "scrape_configs: [{job_name: j}]")).await.json();
    let path = format!("/scrapers/{}", created["scraperId"].as_str().unwrap());

    let denied = node.user("denied", json!([all, statement("Deny", "aps:*", "arn:aws:aps:*:*:workspace/default")])).await;
    denied.send(Method::DELETE, &path, "").await.expect(403);
    assert_eq!(denied.succeed(Method::GET, "/scrapers", "").await.json()["scrapers"], json!([]));

    assert_eq!((grants(&root, list).await, has_warning(&root).await), (json!([["scraper", "ann", false]]), false));
    node.world.access("delete-inline-policy", json!({"holder": {"kind": "user", "name": "ann"}, "name": "own"})).await;
    assert_eq!((grants(&root, list).await, has_warning(&root).await), (json!([["scraper", "ann", true]]), true));
    root.send(Method::DELETE, &format!("/cluster/grants{path}"), "").await.expect(204);
    assert_eq!((grants(&root, list).await, has_warning(&root).await), (json!([]), false));
    assert!(node.owner.succeed(Method::GET, &path, "").await.text().contains("paused"));
    node.owner.send(Method::PUT, &path, "{}").await.expect(403);
    root.succeed(Method::PUT, &path, "{}").await;
    assert_eq!(root.data(list).await[0]["author"], "arn:aws:iam::000000000000:root");
}

#[tokio::test]
async fn a_restore_lists_the_credentials_that_it_brings_back_and_can_leave_them_disabled() {
    let shared = tempfile::tempdir().unwrap();
    let (old, _) = start(&shared).await;
    let lister = old.world.user_with("lister", statement("Allow", "flotilla:ListBackups", "*")).await;
    let key = old.world.access("create-access-key", json!({"user": "lister"})).await["accessKeyId"].take();
    backup_job(&old.world.url, "create");
    drop(old);

    let dir = tempfile::tempdir().unwrap();
    let up = Up::with_auth(1, &dir, &[&format!("--backup.url=file://{}/store", shared.path().display())]);
    let (world, jobs) = (World::new(&up), "/cluster/backup-jobs");
    let listed = backup_job(&world.url, "restore --disable-credentials")["credentials"].take();
    assert_eq!(listed[0], json!({"kind": "access key", "id": key, "user": "lister", "isActive": false}));
    assert_eq!(world.ask(&lister, Method::GET, jobs).await.0, 403);
    let token = listed.as_array().unwrap().iter().find(|one| one["kind"] == "token" && one["user"] == "lister").unwrap();
    world.access("set-token-active", json!({"id": token["id"], "is_active": true})).await;
    let (status, _, text) = world.ask(&lister, Method::GET, jobs).await;
    assert!(status == 200 && !text.contains("lister"), "{status} {text}");
    world.user_with("new", statement("Allow", "aps:*", "*")).await;
    let shown = ctl_text(&world.url, &[AS_ROOT, "backup", "status"]).unwrap();
    assert!(
        shown.contains("of user lister: active") && shown.contains("of user owner: disabled") && !shown.contains("user new"),
        "{shown}"
    );
}

#[tokio::test]
async fn a_restarting_node_refuses_a_user_who_was_deleted_while_it_was_down() {
    let machines = Machines::new("revoked", 3);
    let mut nodes = machines.start(&ROOT_KEY);
    let [world, returning] = [0, 2].map(|at| World::at(&nodes[at].url));
    let user = world.user("ann", &["*"], json!("*")).await;
    let status = async || {
        let response = user.sign(reqwest::Client::new().get(format!("{}/access", returning.url))).send().await;
        response.ok().map(|response| response.status().as_u16())
    };
    eventually_async("the third node knows the user", async || status().await.filter(|status| *status == 200)).await;
    nodes[2].stop();
    world.access("delete-user", json!({"name": "ann"})).await;
    nodes[2] = machines.spawn(2, &ROOT_KEY);
    let first = eventually_async("the node decides", async || status().await.filter(|status| *status != 503)).await;
    assert!(matches!(first, 401 | 403), "{first}");
}
