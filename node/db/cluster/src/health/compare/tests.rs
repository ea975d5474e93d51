use super::*;

const DOWN: u64 = 8000;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn syncing(sync_ms: u64) -> Option<Report> {
    Some(Report { sync: ms(sync_ms), ..Report::default() })
}

fn linked(links: &[(u64, u64)]) -> Option<Report> {
    Some(Report { links: links.iter().map(|(store, delay)| (StoreId(*store), ms(*delay))).collect(), ..Report::default() })
}

/// The stores are numbered from 1.
fn impaired<const N: usize>(reports: [Option<Report>; N]) -> Vec<(u64, &'static str)> {
    let reports = (1..).map(StoreId).zip(reports).collect();
    let impaired = Comparison { reports: &reports, link_max: ms(250) }.impaired();
    impaired.into_iter().map(|(store, impairment)| (store.0, impairment.cause.name())).collect()
}

#[test]
fn a_node_is_impaired_if_it_passes_a_limit_and_a_majority_is_much_faster() {
    assert_eq!(impaired([syncing(999), syncing(1), syncing(2)]), []);
    assert_eq!(impaired([syncing(1000), syncing(1), syncing(250)]), [(1, "disk")]);
    assert_eq!(impaired([syncing(1000), syncing(1), syncing(251)]), []);
    assert_eq!(impaired([syncing(1500), syncing(60_000), syncing(1500)]), [(2, "disk")]);
    let paused = Some(Report { schedule: ms(200), ..linked(&[(1, 450)]).unwrap() });
    assert_eq!(impaired([linked(&[(2, 450)]), paused, linked(&[(2, 450)])]), [(2, "cpu")]);
    let applying = Some(Report { apply: ms(3000), ..Report::default() });
    assert_eq!(impaired([syncing(5000), syncing(0), applying, syncing(0), syncing(0)]), [(1, "disk"), (3, "apply")]);
}

#[test]
fn nobody_is_impaired_without_a_sound_majority() {
    assert_eq!(impaired([syncing(60_000)]), []);
    assert_eq!(impaired([syncing(60_000), syncing(0)]), []);
    assert_eq!(impaired([syncing(600_000), syncing(9000), syncing(0)]), []);
    assert_eq!(impaired([linked(&[(3, DOWN)]), Some(Report { sync: ms(9000), ..linked(&[(3, DOWN)]).unwrap() }), None]), []);
    assert_eq!(impaired([linked(&[(2, 240), (3, 300)]), linked(&[(1, 240), (3, 310)]), linked(&[(1, 300), (2, 310)])]), []);
}

#[test]
fn all_nodes_blame_the_same_end_of_a_cut_link() {
    let (one, two, three) =
        (Some(Report { sync: ms(30), commit: ms(4000), ..linked(&[(3, DOWN)]).unwrap() }), syncing(5), linked(&[(1, DOWN)]));
    assert_eq!(impaired([one.clone(), two.clone(), None]), [(3, "unreachable")]);
    assert_eq!(impaired([one, two.clone(), three.clone()]), [(3, "network")]);
    assert_eq!(impaired([None, two, three]), [(3, "network")]);
}

#[test]
fn a_node_with_several_bad_links_takes_the_blame_for_all_of_them() {
    assert_eq!(impaired([linked(&[]), linked(&[(1, DOWN)]), linked(&[(1, DOWN)])]), [(1, "network")]);
    assert_eq!(impaired([linked(&[(2, DOWN), (3, DOWN)]), linked(&[]), linked(&[])]), [(1, "network")]);
    assert_eq!(impaired([linked(&[(2, DOWN), (3, DOWN)]), None, None]), [(1, "network")], "it may be unable to dial");
    let two_cuts = [linked(&[(2, DOWN)]), linked(&[]), linked(&[(4, DOWN)]), linked(&[]), linked(&[])];
    assert_eq!(impaired(two_cuts), [(2, "network"), (4, "network")]);
}

#[test]
fn a_leader_is_blamed_for_its_commits_only_if_its_followers_are_fast() {
    let leader = || Some(Report { commit: ms(4000), ..Report::default() });
    assert_eq!(impaired([leader(), syncing(10), syncing(10)]), [(1, "commit")]);
    assert_eq!(impaired([leader(), syncing(4000), syncing(4000)]), []);
}

#[test]
fn hung_reads_and_a_lack_of_descriptors_reach_the_other_nodes_and_impair() {
    let reading = Report { read: ms(3000), ..Report::default() };
    let exhausted = Report { lacks_descriptors: true, ..Report::default() };
    for (report, cause) in [(reading, "disk"), (exhausted, "descriptors")] {
        let received = || Some(Report::from(proto::node::Progress::from(&report)));
        assert_eq!(impaired([syncing(1), received(), syncing(1)]), [(2, cause)]);
        assert_eq!(impaired([received(), received(), syncing(1)]), []);
    }
}
