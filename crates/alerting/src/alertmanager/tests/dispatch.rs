use super::{MINUTE, SECOND, START, alert, labels, parse, silence};
use crate::alertmanager::alert::{Alert, Expiry, Fingerprint, NEVER};
use crate::alertmanager::coalesce::late_extensions;
use crate::alertmanager::config::{Addition, Config};
use crate::alertmanager::dispatch::{Delivery, Dispatcher};
use crate::alertmanager::history::Kind;
use crate::alertmanager::limits::{DELIVERING_GROUPS_MAX, GROUPS_MAX};
use crate::alertmanager::matchers::parse_list;
use crate::alertmanager::mute::Muter;
use crate::alertmanager::state::{AttemptResult, Command, Outcome, State};
use crate::alertmanager::view::{EventFilter, View};
use proptest::prelude::*;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const CONFIG: &str = "
route:
  receiver: one
  group_by: [g]
  group_wait: 30s
  group_interval: 1m
  repeat_interval: 10m
  routes:
  - {matchers: [to=two], receiver: two}
  - {matchers: [to=night], mute_time_intervals: [night]}
  - {matchers: [to=nobody], receiver: nobody}
receivers:
- {name: one, webhook_configs: [{url: 'http://127.0.0.1:1/'}]}
- {name: two, webhook_configs: [{url: 'http://127.0.0.1:1/'}, {url: 'http://127.0.0.1:1/', send_resolved: false}]}
- {name: nobody}
inhibit_rules: [{source_matchers: [n=source], target_matchers: [n=target], equal: [g]}]
time_intervals: [{name: night, time_intervals: [{times: [{start_time: '00:00', end_time: '00:05'}]}]}]
";

/// A leader and its receivers.
struct World {
    config: Arc<Config>,
    state: State,
    dispatcher: Dispatcher,
    now: i64,
    /// Deliveries to these integrations wait in `held`.
    hanging: Vec<&'static str>,
    held: Vec<Delivery>,
    sent: Vec<(i64, Delivery)>,
}

impl World {
    fn new() -> Self {
        Self::with(parse(CONFIG).unwrap())
    }

    fn with(config: Config) -> Self {
        let config = Arc::new(config);
        let dispatcher = Dispatcher::new(Arc::clone(&config), START);
        Self { config, state: State::default(), dispatcher, now: START, hanging: Vec::new(), held: Vec::new(), sent: Vec::new() }
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.state.apply(self.now, command)
    }

    fn fire(&mut self, text: &str) {
        self.apply(Command::PutAlerts(vec![alert(text, self.now, Some(NEVER))]));
    }

    fn resolve(&mut self, text: &str) {
        self.apply(Command::PutAlerts(vec![alert(text, self.now, Some(self.now))]));
    }

    /// Stores an incident of a rule, in seconds, that is announced 5 s from now.
    fn fire_late(&mut self, text: &str, starts_s: i64, ends_s: i64) {
        let late =
            Alert { starts_at_ms: START + starts_s * SECOND, expiry: Expiry::Rule, ..alert(text, self.now, Some(START + ends_s * SECOND)) };
        let fingerprint = Fingerprint::of(&late.labels);
        self.state.put_alerts(self.now, [late]);
        self.state.announce_late(self.now, fingerprint, self.now + 5 * SECOND);
    }

    fn finish(&mut self, delivery: &Delivery, result: AttemptResult) {
        self.apply(Command::Record(vec![delivery.attempt(delivery.attempts + 1, result)]));
        self.dispatcher.finish(delivery.group.id, &delivery.integration_name);
    }

    /// A new leader starts from a checkpoint. The deliveries in progress were sent and not recorded.
    fn fail_over(&mut self) {
        self.state = serde_json::from_str(&serde_json::to_string(&self.state).unwrap()).unwrap();
        self.dispatcher = Dispatcher::new(Arc::clone(&self.config), self.now);
        self.held.clear();
    }

    fn run_until(&mut self, seconds: i64) {
        while self.dispatcher.due_ms(&self.state) <= START + seconds * SECOND {
            self.now = self.now.max(self.dispatcher.due_ms(&self.state));
            let plan = self.dispatcher.plan(&self.state, self.now);
            let (begins, deliveries): (Vec<_>, Vec<_>) = plan.begins.into_iter().unzip();
            self.apply(Command::CloseAlerts(plan.timed_out));
            assert_eq!(self.apply(Command::Begin(begins)), Outcome::Begun(vec![true; deliveries.len()]));
            self.apply(Command::Note(plan.notes));
            if let Some(command) = plan.collect {
                self.apply(command);
            }
            for delivery in deliveries.into_iter().flatten().chain(plan.resumed) {
                self.sent.push((self.now, delivery.clone()));
                if self.hanging.contains(&delivery.integration_name.as_str()) {
                    self.held.push(delivery);
                } else {
                    self.finish(&delivery, AttemptResult::Delivered(BTreeMap::new()));
                }
            }
        }
        self.now = START + seconds * SECOND;
    }

    /// Takes the notifications as `second integration reason +firing -resolved`.
    fn take(&mut self) -> Vec<String> {
        let show = |(time_ms, delivery): (i64, Delivery)| {
            let data = delivery.data(&Config::fallback(), "");
            let alerts =
                data.alerts.iter().map(|alert| format!(" {}{}", if alert.ends_at_ms.is_some() { '-' } else { '+' }, &alert.labels["n"]));
            format!(
                "{} {} {:?}{}",
                (time_ms - START) / SECOND,
                delivery.integration,
                delivery.notification.reason,
                alerts.collect::<String>()
            )
        };
        self.sent.drain(..).map(show).collect()
    }

    fn view<T>(&self, read: impl FnOnce(View<'_>) -> T) -> T {
        let mut muter = Muter::default();
        muter.refresh(&self.config, &self.state, self.now);
        read(View { config: &self.config, state: &self.state, muter: &muter, now_ms: self.now })
    }
}

#[test]
fn an_addition_gets_its_alerts_and_takes_none_from_the_stored_routes() {
    let text = "route: {receiver: two, matchers: [to=two], group_wait: 10s}\n\
                receivers: [{name: two, slack_configs: [{api_url: 'http://127.0.0.1:1/'}]}]\n\
                inhibit_rules: [{source_matchers: [n=a], target_matchers: [n=b]}]";
    let mut config = parse(CONFIG).unwrap();
    for text in [text, "route: {receiver: all, matchers: [n=c]}\nreceivers: [{name: all, webhook_configs: [{url: 'http://127.0.0.1:1/'}]}]"]
    {
        config.add(&Addition::new(text.to_owned().into()).unwrap());
    }
    let mut world = World::with(config);
    for alert in ["n=a,to=two", "n=b,to=two", "n=c"] {
        world.fire(alert);
    }
    world.run_until(30);
    let show = |(time_ms, delivery): &(i64, Delivery)| {
        (
            (time_ms - START) / SECOND,
            format!("{} {}", delivery.group.receiver, delivery.integration_name),
            delivery.data(&Config::fallback(), "").alerts.len(),
        )
    };
    let expected = [
        (10, "two slack[0]", 1),
        (30, "all webhook[0]", 1),
        (30, "one webhook[0]", 1),
        (30, "two webhook[0]", 2),
        (30, "two webhook[1]", 2),
    ];
    assert_eq!(world.sent.iter().map(show).collect::<BTreeSet<_>>(), expected.map(|(at, to, alerts)| (at, to.to_owned(), alerts)).into());
}

#[test]
fn an_addition_cannot_use_the_receivers_or_credentials_of_others() {
    for (text, expected) in [
        ("route: {matchers: [a=b]}", "must specify a default receiver"),
        ("route: {receiver: none}", "undefined receiver"),
        ("global: {}", "field global not found"),
        ("receivers: [{name: a, sns_configs: [{topic_arn: 'arn:aws:sns:us-east-1:000000000000:t'}]}]", "needs sigv4.accessKey"),
        ("receivers: [{name: a, webhook_configs: [{url_file: /a}]}]", "url_file is not supported"),
    ] {
        let error = Addition::new(text.to_owned().into()).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

fn kinds(events: &Value) -> Vec<&str> {
    events.as_array().unwrap().iter().map(|event| event["kind"].as_str().unwrap()).collect()
}

#[test]
fn a_notification_is_failing_until_it_is_delivered_or_its_group_is_gone() {
    let mut world = World::new();
    world.hanging.push("webhook[0]");
    let finish_at = |world: &mut World, seconds, result| {
        world.run_until(seconds);
        let delivery = world.held.pop().unwrap();
        world.finish(&delivery, result);
        world.state.has_failing_notification(START)
    };
    world.fire("n=a");
    world.run_until(30);
    let retry = |world: &mut World, number| {
        world.apply(Command::Record(vec![world.held[0].attempt(number, AttemptResult::Retrying("503".to_owned()))]));
        world.state.has_failing_notification(START)
    };
    assert_eq!([1, 2, 3].map(|number| retry(&mut world, number)), [false, false, true]);
    assert!(!finish_at(&mut world, 40, AttemptResult::Delivered(BTreeMap::new())));

    world.fire("n=b,g=other");
    assert!(finish_at(&mut world, 80, AttemptResult::Failed("401".to_owned())));
    assert!(!world.state.has_failing_notification(world.now + 1), "the definition has changed since");
    world.resolve("n=b,g=other");
    world.run_until(300);
    assert!(!world.state.has_failing_notification(START));
}

#[test]
fn a_group_waits_batches_repeats_resolves_and_leaves_nothing_behind() {
    let mut world = World::new();
    world.fire("n=a");
    world.run_until(10);
    world.fire("n=b");
    world.run_until(40);
    world.fire("n=c");
    world.run_until(100);
    world.resolve("n=a");
    world.run_until(820);
    world.resolve("n=a");
    world.resolve("n=b");
    world.resolve("n=c");
    world.run_until(3000);
    let expected =
        ["30 0 First +a +b", "90 0 NewAlerts +a +b +c", "150 0 SomeResolved -a +b +c", "810 0 Repeat +b +c", "870 0 AllResolved -b -c"];
    assert_eq!(world.take(), expected);
    assert!(world.state.alerts().is_empty() && world.state.groups().is_empty() && world.dispatcher.groups() == 0);
    assert!(!world.state.has_expired(world.now));
}

#[test]
fn only_the_repeats_of_unconfirmed_alerts_are_omitted() {
    let mut world = World::new();
    ["n=alone,g=1", "n=beside,g=2", "n=confirmed,g=2"].into_iter().for_each(|alert| world.fire(alert));
    let unconfirmed = ["n=alone,g=1", "n=beside,g=2"].map(|text| Fingerprint::of(&labels(text)));
    world.dispatcher.set_unconfirmed(unconfirmed.into());
    world.run_until(1500);
    let mut sent = world.take();
    sent.sort();
    assert_eq!(
        sent,
        ["1350 0 Repeat +beside +confirmed", "30 0 First +alone", "30 0 First +beside +confirmed", "690 0 Repeat +beside +confirmed"]
    );
    world.dispatcher.set_unconfirmed(BTreeSet::new());
    world.run_until(2000);
    assert_eq!(world.take(), ["1530 0 Repeat +alone"]);
}

#[test]
fn an_alert_is_unsent_until_every_integration_has_it_unless_it_is_muted() {
    let mut world = World::new();
    world.hanging.push("webhook[1]");
    ["n=source,g=1", "n=target,g=1", "n=a,to=night", "n=b,to=nobody"].into_iter().for_each(|alert| world.fire(alert));
    let unsent = |world: &World| world.view(|view| view.first_unsent()).map(|unsent| unsent.alert);
    assert_eq!(unsent(&world), Some(Fingerprint::of(&labels("n=source,g=1"))));
    world.run_until(40);
    assert_eq!(unsent(&world), None);
    world.fire("n=c,to=two");
    world.run_until(100);
    assert_eq!(unsent(&world), Some(Fingerprint::of(&labels("n=c,to=two"))));
}

#[test]
fn a_route_inherits_the_labels_that_it_does_not_set() {
    let config = CONFIG
        .replace("  receiver: one\n", "  receiver: one\n  labels: {a: x, b: y}\n")
        .replace("receiver: two}", "receiver: two, labels: {b: z}}");
    let mut world = World::with(parse(&config).unwrap());
    world.fire("n=a,to=two");
    world.run_until(30);
    assert_eq!(world.sent[0].1.data(&world.config, "").route_labels, labels("a=x,b=z").to_map());
}

#[test]
fn old_alerts_do_not_wait_short_ones_are_not_sent_and_posted_ones_time_out() {
    let mut world = World::new();
    world.apply(Command::PutAlerts(vec![alert("n=old,g=1", START - MINUTE, None), alert("n=short,g=2", START, Some(START + SECOND))]));
    world.fire("n=unheard,to=nobody");
    world.run_until(100);
    world.resolve("n=unheard,to=nobody");
    world.run_until(600);
    assert_eq!(world.take(), ["0 0 First +old", "240 0 AllResolved -old"]);
    assert!(world.state.alerts().is_empty());
    assert_eq!(world.state.history().events().iter().filter(|event| event.kind == Kind::Resolved).count(), 3);
}

#[test]
fn a_hanging_integration_delays_no_other_and_catches_up_in_order() {
    let mut world = World::new();
    world.hanging = vec!["webhook[0]"];
    world.fire("n=a,to=two");
    world.run_until(40);
    world.fire("n=b,to=two");
    world.run_until(100);
    world.resolve("n=a,to=two");
    world.resolve("n=b,to=two");
    world.run_until(200);
    assert_eq!(world.take(), ["30 0 First +a", "30 1 First +a", "90 1 NewAlerts +a +b"]);
    world.hanging.clear();
    let held = world.held.remove(0);
    world.finish(&held, AttemptResult::Delivered(BTreeMap::new()));
    world.run_until(400);
    assert_eq!(world.take(), ["200 0 AllResolved -a -b"]);
}

#[test]
fn a_failed_or_unrecorded_notification_is_repeated_with_its_id_and_a_recorded_one_is_not() {
    let mut world = World::new();
    world.hanging = vec!["webhook[0]"];
    world.fire("n=a");
    world.run_until(10);
    world.fail_over();
    world.run_until(40);
    let held = world.held.remove(0);
    world.finish(&held, AttemptResult::Failed("400".to_owned()));
    world.run_until(100);
    world.resolve("n=a");
    world.hanging.clear();
    world.fail_over();
    world.run_until(110);
    world.fail_over();
    world.run_until(200);
    assert!(world.sent[..3].iter().all(|(_, delivery)| delivery.notification.id == held.notification.id));
    assert_ne!(world.sent[3].1.notification.id, held.notification.id);
    assert_eq!(world.take(), ["30 0 First +a", "90 0 First +a", "100 0 First +a", "150 0 AllResolved -a"]);
}

#[test]
fn what_mutes_an_alert_is_honoured_and_explained() {
    let mut world = World::new();
    world.apply(Command::PutSilence {
        new_id: "s".to_owned(),
        id: None,
        expected: None,
        editor: None,
        silence: silence("n=quiet", START, START + 2 * MINUTE),
    });
    for text in ["n=quiet,g=1", "n=source,g=2,i=1", "n=source,g=2,i=2", "n=target,g=2", "n=late,to=night"] {
        world.fire(text);
    }
    world.run_until(40);
    let explained = |world: &World, text: &str| world.view(|view| view.explain(&labels(text), None));
    assert_eq!(explained(&world, "n=quiet")["alerts"][0]["silencedBy"][0]["id"], "s");
    assert_eq!(explained(&world, "n=target")["alerts"][0]["inhibitedBy"]["labels"]["n"], "source");
    let late = &explained(&world, "n=late")["alerts"][0]["routes"][0];
    assert_eq!((&late["mutedBy"], &late["nextFlush"]), (&json!(["night"]), &json!("2024-01-01T00:01:30.000Z")));
    assert_eq!(explained(&world, "n=source")["matched"], 2);
    let unknown = explained(&world, "to=two");
    assert_eq!((&unknown["alerts"][0]["state"], &unknown["alerts"][0]["routes"][0]["receiver"]), (&json!("unknown"), &json!("two")));

    world.resolve("n=source,g=2,i=1");
    world.run_until(160);
    world.resolve("n=source,g=2,i=2");
    world.run_until(400);
    let expected = [
        "30 0 First +source +source",
        "90 0 SomeResolved -source +source",
        "150 0 First +quiet",
        "210 0 NewAlerts +target -source",
        "330 0 First +late",
    ];
    assert_eq!(world.take(), expected);
    for (text, cause, detail) in
        [("n=quiet", "silenced", "by silence s"), ("n=late", "muted", "night"), ("n=target", "inhibited", "source")]
    {
        let events = &explained(&world, text)["alerts"][0]["events"];
        assert_eq!(kinds(events), ["firing", cause, "notifying", "unmuted", "delivered"]);
        assert!(events[1]["detail"].as_str().unwrap().contains(detail), "{events}");
    }
}

#[test]
fn an_explanation_keeps_the_last_delivery_among_any_number_of_failures() {
    let mut world = World::new();
    world.fire("n=a");
    world.run_until(40);
    world.hanging = vec!["webhook[0]"];
    world.fire("n=b");
    for minute in 2..120 {
        world.run_until(60 * minute);
        for held in std::mem::take(&mut world.held) {
            world.finish(&held, AttemptResult::Failed("400".to_owned()));
        }
    }
    let search = [model::Matcher::equal("n", "a")];
    let explanation = world.view(|view| view.explain(&labels("n=other"), Some(&search)));
    let found = kinds(&explanation["alerts"][0]["events"]);
    assert_eq!((found.len(), found[0], found[100]), (101, "delivered", "failed"));
}

#[test]
fn the_history_is_filtered_and_paged() {
    let mut world = World::new();
    world.fire("n=a,g=1");
    world.fire("n=b,g=2,to=two");
    world.run_until(40);
    world.resolve("n=a,g=1");
    world.run_until(100);
    let search = |filter: EventFilter| world.view(|view| view.history(&filter)).unwrap();
    let of_a = EventFilter { matchers: parse_list("n=~a|c").unwrap(), limit: 4, ..EventFilter::default() };
    let first = search(of_a.clone());
    assert_eq!(kinds(&first["events"]), ["delivered", "notifying", "resolved", "delivered"]);
    let second = search(EventFilter { before: first["nextToken"].as_str().unwrap().parse().ok(), ..of_a.clone() });
    assert_eq!((kinds(&second["events"]), &second["nextToken"]), (vec!["notifying", "firing"], &Value::Null));
    let between = EventFilter { start_ms: Some(START + 35 * SECOND), end_ms: Some(START + MINUTE), ..of_a };
    assert_eq!(kinds(&search(between)["events"]), ["resolved"]);
    let to_two = EventFilter { kinds: vec![Kind::Delivered], receiver: Some("two".to_owned()), limit: 9, ..EventFilter::default() };
    assert_eq!(kinds(&search(to_two)["events"]).len(), 2);
}

#[test]
fn ten_thousand_alerts_are_sent_at_the_first_flush_and_listed_in_pages() {
    let mut world = World::new();
    let text = |n: usize| format!("n={n},g={}", if n < 5000 { n } else { 0 });
    world.apply(Command::PutAlerts((0..10_000).map(|n| alert(&text(n), START, None)).collect()));
    world.run_until(30);
    assert_eq!((world.sent.len(), world.sent.iter().map(|(_, delivery)| delivery.alerts.len()).sum::<usize>()), (5000, 10_000));
    let (mut listed, mut pages) = (BTreeSet::new(), 0);
    loop {
        let page = world.view(|view| view.alerts(&[], listed.last().copied())).unwrap();
        listed.extend(page.items.iter().map(|item| item.fingerprint));
        pages += 1;
        if !page.has_more {
            break;
        }
    }
    assert!(listed.len() == 10_000 && pages > 1);
}

#[test]
fn an_alert_beyond_the_limit_on_groups_is_sent_once_there_is_room() {
    let mut world = World::new();
    let filling = (0..GROUPS_MAX).map(|n| alert(&format!("g={n},to=nobody"), START, Some(START + 20 * SECOND)));
    world.apply(Command::PutAlerts(filling.collect()));
    world.run_until(1);
    let of_rule = Alert { expiry: Expiry::Rule, ..alert("n=a", START, Some(NEVER)) };
    world.apply(Command::PutAlerts(vec![of_rule]));
    world.run_until(2);
    assert_eq!(world.state.history().events().back().unwrap().kind, Kind::Dropped);
    world.run_until(100);
    assert_eq!(world.take(), ["60 0 First +a"]);
}

#[test]
fn a_receiver_with_many_groups_gets_them_in_turn_and_delays_no_other_receiver() {
    let mut world = World::new();
    world.hanging = vec!["webhook[0]"];
    let groups = 2 * DELIVERING_GROUPS_MAX + 1;
    world.apply(Command::PutAlerts((0..groups).map(|n| alert(&format!("g={n}"), START, Some(NEVER))).collect()));
    world.run_until(1);
    world.fire("to=two");
    world.run_until(31);
    let to_one = |world: &World| world.sent.iter().filter(|(_, delivery)| delivery.group.receiver == "one").count();
    assert_eq!((to_one(&world), world.sent.len()), (DELIVERING_GROUPS_MAX, DELIVERING_GROUPS_MAX + 2));
    world.hanging.clear();
    for delivery in std::mem::take(&mut world.held) {
        world.finish(&delivery, AttemptResult::Delivered(BTreeMap::new()));
    }
    world.run_until(32);
    assert_eq!((to_one(&world), world.state.groups().len()), (groups, groups + 1));
}

proptest! {
    /// Steps: 0 fires, 1 resolves, 2 replaces the leader, 3 does so with deliveries in progress.
    #[test]
    fn receivers_end_up_with_the_true_state_whenever_leaders_change(steps in prop::collection::vec((0..4u8, 0..3u8, 1..100i64), 1..25)) {
        let (mut world, mut firing, mut seconds, mut lost) = (World::new(), BTreeSet::new(), 0, 0);
        for (step, name, wait) in steps {
            match step {
                0 => {
                    world.fire(&format!("n={name}"));
                    firing.insert(name.to_string());
                }
                1 => {
                    world.resolve(&format!("n={name}"));
                    firing.remove(&name.to_string());
                }
                2 => world.fail_over(),
                _ => world.hanging = vec!["webhook[0]"],
            }
            seconds += wait;
            world.run_until(seconds);
            if !std::mem::take(&mut world.hanging).is_empty() {
                lost += world.held.len();
                world.fail_over();
            }
        }
        world.run_until(seconds + 120);
        let (mut believed, mut ids) = (BTreeSet::new(), Vec::<&str>::new());
        for (_, delivery) in &world.sent {
            if ids.last() == Some(&delivery.notification.id.as_str()) {
                continue;
            }
            prop_assert!(!ids.contains(&delivery.notification.id.as_str()), "a repetition follows its original directly");
            ids.push(&delivery.notification.id);
            prop_assert!(!delivery.notification.firing.is_empty() || !believed.is_empty(), "resolved before firing");
            let alerts = delivery.data(&Config::fallback(), "").alerts;
            believed = alerts.iter().filter(|alert| alert.ends_at_ms.is_none()).map(|alert| alert.labels["n"].to_owned()).collect();
        }
        prop_assert_eq!(world.sent.len(), ids.len() + lost);
        prop_assert_eq!(world.state.alerts().len(), firing.len());
        prop_assert_eq!(believed, firing);
    }
}

#[test]
fn a_late_alert_makes_up_for_a_missed_flush_and_a_brief_one_waits_for_group_wait() {
    let mut world = World::new();
    world.fire("g=1,n=current");
    world.run_until(100);
    world.take();
    world.fire_late("g=1,n=missed", 40, 140);
    world.fire_late("g=2,n=long", 40, 140);
    world.fire_late("g=3,n=brief", 40, 125);
    world.run_until(145);
    assert_eq!(world.take(), ["105 0 First +long", "110 0 NewAlerts +current +missed"]);
}

#[test]
fn a_late_alert_is_inhibited_by_one_that_follows_and_inhibits_a_current_one_only_while_it_is_shown() {
    let mut world = World::new();
    world.run_until(100);
    world.fire_late("g=1,n=target", 40, 140);
    world.fire("g=2,n=target");
    world.run_until(102);
    world.fire_late("g=1,n=source", 40, 142);
    world.fire_late("g=2,n=source", 101, 138);
    world.run_until(145);
    assert_eq!(world.take(), ["110 0 First +source", "130 0 First +source", "140 0 NewAlerts -source +target"]);
}

#[test]
fn a_new_leader_shows_a_late_alert_that_has_ended_unseen() {
    let mut world = World::new();
    world.run_until(100);
    world.fire_late("g=1,n=a", 40, 140);
    world.now = START + 200 * SECOND;
    world.fail_over();
    world.apply(Command::ExtendAlerts(late_extensions(&world.state, world.now)));
    world.run_until(300);
    assert_eq!(world.take(), ["200 0 First +a", "225 0 AllResolved -a"]);
}
