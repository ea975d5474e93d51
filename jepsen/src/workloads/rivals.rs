//! The workload of rivals (I5): two clients write different values to one place at once, through two nodes. One of them is told that its value
//! is there, the other that another one is; every answer shows the same value from then on.

use crate::check::workload::{Workload, window, write_request};
use crate::check::{Breach, Findings, SeriesPoints, text_is};
use crate::util::dice::{Dice, splitmix64};
use crate::util::history::Outcome;
use crate::workloads::audit::patient_query;
use crate::workloads::load::{Change, Errand, Shared, Shown, pause};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinSet;

const METRIC: &str = "jepsen_contested";
const CLIENTS: u64 = 2;
/// Places of a run at most.
const PLACES_MAX: u64 = 2000;
const PAUSE_MS: (u64, u64) = (100, 500);
/// How old a sample is when it is written.
const AGE_MS: i64 = 1000;

/// What a rival was told of its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Told {
    /// It is there.
    Stored,
    /// Another one is.
    Refused,
    /// Nobody knows.
    Nothing,
}

/// One place for which two values are written.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Place {
    id: u64,
    at_ms: i64,
    /// Whose value is there, once an answer has told.
    winner: Option<usize>,
}

/// All places of a run.
#[derive(Debug, Default)]
pub struct Contests(Mutex<BTreeMap<u64, Place>>);

impl Contests {
    /// Places of which it is known which value is there.
    #[must_use]
    pub fn decided(&self) -> u64 {
        self.0.lock().values().filter(|place| place.winner.is_some()).count() as u64
    }
}

impl Place {
    /// Whole numbers: all print exactly.
    fn bits(&self, workload: &Workload, rival: usize) -> u64 {
        ((splitmix64(workload.seed ^ splitmix64(self.id << 1 | rival as u64)) >> 12) as f64).to_bits()
    }

    fn labels(&self, workload: &Workload) -> Vec<(&'static str, String)> {
        vec![("__name__", METRIC.to_string()), ("place", self.id.to_string()), ("run", workload.run())]
    }

    fn body(&self, workload: &Workload, rival: usize) -> Vec<u8> {
        write_request([(self.labels(workload), vec![(self.at_ms, self.bits(workload, rival))])].into_iter())
    }

    /// The query for this place and the second before it, and its time.
    fn query(&self, workload: &Workload) -> (String, String) {
        window(&format!("{METRIC}{{run=\"{}\",place=\"{}\"}}", workload.run(), self.id), self.at_ms - 999, self.at_ms)
    }

    /// Takes an answer that only one value explains.
    fn tell(&mut self, winner: usize, source: &str, findings: &Findings) {
        let known = *self.winner.get_or_insert(winner);
        if known != winner {
            findings.note(Breach::Contested, self.id, self.at_ms, || {
                format!("{source}: at place {} there is the value of rival {winner}, before it was that of rival {known}", self.id)
            });
        }
    }

    fn told(&mut self, rival: usize, told: Told, findings: &Findings) {
        match told {
            Told::Stored => self.tell(rival, "a write that was acknowledged", findings),
            Told::Refused => self.tell(1 - rival, "a write that was refused as another value", findings),
            Told::Nothing => {}
        }
    }

    /// Compares the answer to a query that began after everything that is known of this place.
    fn check(&mut self, workload: &Workload, points: &[(i64, String)], complete: bool, source: &str, findings: &Findings) {
        for (at_ms, text) in points {
            match (0..2).find(|rival| text_is(text, self.bits(workload, *rival))) {
                Some(rival) if *at_ms == self.at_ms => self.tell(rival, source, findings),
                _ => findings.note(Breach::Phantom, 1 << 59 | self.id, *at_ms, || {
                    format!("{source}: place {} has {text} at {at_ms}, which nobody wrote", self.id)
                }),
            }
        }
        if points.len() > 1 {
            findings.note(Breach::Duplicated, 1 << 59 | self.id, self.at_ms, || format!("{source}: place {}: {points:?}", self.id));
        }
        if points.is_empty() && complete && self.winner.is_some() {
            findings.note(Breach::Missing, 1 << 59 | self.id, self.at_ms, || format!("{source}: place {} is empty: {self:?}", self.id));
        }
    }
}

/// Starts the clients. They begin nothing new once `stop` is true.
pub fn start(tasks: &mut JoinSet<()>, shared: &Arc<Shared>, stop: &watch::Receiver<bool>) {
    for client in 0..CLIENTS {
        tasks.spawn(run(Arc::clone(shared), client, stop.clone()));
    }
}

async fn run(shared: Arc<Shared>, client: u64, mut stop: watch::Receiver<bool>) {
    let mut dice = Dice::new(shared.workload.seed, 7000 + client);
    let nodes = shared.client.nodes();
    for id in (client..PLACES_MAX).step_by(CLIENTS as usize) {
        if !pause(&mut dice, PAUSE_MS, &mut stop).await {
            return;
        }
        let mut place = Place { id, at_ms: shared.now_ms() - AGE_MS, winner: None };
        let errand = Errand { shared: &shared, workspace: None, client: 50_000 + client, thing: ("place", id), is_contested: true };
        let one = dice.index(nodes);
        let other = dice.other(one, nodes);
        let told = tokio::join!(write(&errand, &place, 0, one), write(&errand, &place, 1, other));
        place.told(0, told.0, &shared.findings);
        place.told(1, told.1, &shared.findings);
        let (node, (expr, time)) = (dice.index(nodes), place.query(&shared.workload));
        let shown = errand.read("query contested", node, shared.client.query(node, &expr, &time)).await;
        if let Some(Shown { rows, is_complete, source }) = shown {
            let points: Vec<_> = rows.into_iter().flat_map(|row| row.points).collect();
            place.check(&shared.workload, &points, is_complete, &source, &shared.findings);
        }
        shared.contests.0.lock().insert(id, place);
    }
}

/// Sends one rival's value until its outcome is known.
async fn write(errand: &Errand<'_>, place: &Place, rival: usize, node: usize) -> Told {
    let body = place.body(&errand.shared.workload, rival);
    let (answer, _) = errand.insist("contest", node, Change::Write(&body)).await;
    match answer.outcome {
        Outcome::Ok => Told::Stored,
        _ if answer.is_duplicate() => Told::Refused,
        _ => Told::Nothing,
    }
}

/// Reads every place on every node and compares; returns how many points were read. What one node shows all others must show.
pub async fn read_all(shared: &Shared, stage: &str) -> u64 {
    let mut places = shared.contests.0.lock().clone();
    let (Some(first), Some(last)) = (places.values().map(|p| p.at_ms).min(), places.values().map(|p| p.at_ms).max()) else { return 0 };
    let (expr, time) = window(&format!("{METRIC}{{run=\"{}\"}}", shared.workload.run()), first, last);
    let mut points = 0;
    for node in 0..shared.client.nodes() {
        let source = format!("node-{} {stage}", node + 1);
        let Some(rows) = patient_query(shared, node, &expr, &time, &source).await else { continue };
        let mut by_place: BTreeMap<u64, Vec<(i64, String)>> = BTreeMap::new();
        for SeriesPoints { labels, points: found } in rows {
            points += found.len() as u64;
            let id = labels.iter().find(|(name, _)| name == "place").and_then(|(_, id)| id.parse().ok());
            by_place.entry(id.unwrap_or(u64::MAX)).or_default().extend(found);
        }
        for (id, place) in &mut places {
            let found = by_place.remove(id).unwrap_or_default();
            place.check(&shared.workload, &found, true, &source, &shared.findings);
        }
        if let Some((id, found)) = by_place.pop_first() {
            shared.findings.note(Breach::Phantom, 1 << 59 | id, 0, || format!("{source}: there was no place {id}: {found:?}"));
        }
    }
    *shared.contests.0.lock() = places;
    points
}

#[cfg(test)]
mod tests {
    use super::*;

    fn workload() -> Workload {
        Workload { seed: 5, t0_ms: 1_000_000, step_ms: 100, lanes: vec![50] }
    }

    fn place() -> Place {
        Place { id: 3, at_ms: 2_000_000, winner: None }
    }

    fn shown(place: &Place, rival: usize) -> Vec<(i64, String)> {
        vec![(place.at_ms, f64::from_bits(place.bits(&workload(), rival)).to_string())]
    }

    /// What is found if rivals are told this, and then answers show the values of these rivals, or nothing.
    fn found(told: [Told; 2], reads: &[Option<usize>]) -> Vec<String> {
        let (mut place, findings) = (place(), Findings::default());
        place.told(0, told[0], &findings);
        place.told(1, told[1], &findings);
        for read in reads {
            let points = read.map(|rival| shown(&place, rival)).unwrap_or_default();
            place.check(&workload(), &points, true, "test", &findings);
        }
        findings.evidence()
    }

    #[test]
    fn i5_one_value_wins_and_stays() {
        use Told::{Nothing, Refused, Stored};
        assert!(found([Stored, Refused], &[Some(0), Some(0)]).is_empty());
        assert!(found([Nothing, Refused], &[Some(0)]).is_empty());
        assert!(found([Nothing, Nothing], &[None, Some(1), Some(1)]).is_empty(), "it may arrive late");
    }

    #[test]
    fn i5_two_values_acknowledged_or_read_or_none_left_are_found() {
        use Told::{Nothing, Refused, Stored};
        for told in [[Stored, Stored], [Refused, Refused]] {
            assert!(found(told, &[])[0].starts_with("Contested: "), "{told:?}");
        }
        assert!(found([Stored, Refused], &[Some(1)])[0].starts_with("Contested: "));
        assert!(found([Nothing, Nothing], &[Some(1), Some(0)])[0].starts_with("Contested: "));
        assert!(found([Nothing, Refused], &[None])[0].starts_with("Missing: "));
        let (mut place, findings) = (place(), Findings::default());
        place.check(&workload(), &[(place.at_ms, "1".into())], true, "test", &findings);
        assert_eq!(findings.count(Breach::Phantom), 1);
        let both = [shown(&place, 0), shown(&place, 1)].concat();
        place.check(&workload(), &both, true, "test", &findings);
        assert_eq!((findings.count(Breach::Duplicated), findings.count(Breach::Contested)), (1, 1));
    }
}
