use super::documents::{Extras, Listing, Manifest, Settings};
use super::names;
use documents::Kind;
use meta::backup::LeftOut;
use objects::format::day::DayDirectory;
use objects::format::document;
use objects::format::envelope::Keys;
use tsdb::shard::DayVersion;
use tsdb::store::Day;

// Objects as version 1 wrote them. They must stay readable: add to them, and never replace them.
const MANIFEST: &str = "464c424b0100d201f31f7b226964223a2262222c22636c7573746572223a2263222c22737461727465645f6d73223a312c2266696e697368\
    1000f017322c2269735f7363686564756c6564223a747275652c226279746573223a332c2273616d706c0c00f00f342c2277726170706564\
    5f6b6579223a6e756c6c2c226964656e746974692200d02269222c22776f726b737061631100135b9300f40064656661756c74222c22616c\
    6961733c00f30373657474696e6773223a2273222c226c69730f00805b226c225d7d5d7d8fc5a70587e4d931c5d7f0f09f66aaf39bb0eb20\
    25d7ff5baff3a8098149300e";

#[test]
fn the_documents_of_version_1_are_read() {
    let json = r#"{"id":"b","cluster":"c","started_ms":1,"finished_ms":2,"is_scheduled":true,"bytes":3,"samples":4,"wrapped_key":null,
        "identities":"i","workspaces":[{"id":"default","alias":null,"settings":"s","listings":["l"]}]}"#;
    let manifest: Manifest = serde_json::from_str(json).unwrap();
    let written = document::encode(&Keys::default(), "manifests/b", &manifest);
    let golden = hex::decode(MANIFEST).unwrap();
    for sealed in [written, golden] {
        assert_eq!(document::decode::<Manifest>(&Keys::default(), "manifests/b", &sealed).unwrap(), manifest);
    }
    let listing = r#"{"days":[{"day":9,"stem":"d","bytes":13,"samples":2,"range":[5,6]}],"extras":[["e",4]]}"#;
    let directory = r#"{"segments":[[{"offset":0,"bytes":10,"samples":2,"range":[5,6],"metrics":["a","b"]}]]}"#;
    let (listing, directory): (Listing, DayDirectory) = (serde_json::from_str(listing).unwrap(), serde_json::from_str(directory).unwrap());
    assert_eq!((listing.bytes(), &listing.days[0]), (17, &directory.entry(9, "d".into(), 3)));
    let extras = r#"{"exemplars":[{"series":{"__name__":"a"},"labels":{"id":"1"},"timestamp_ms":5,"value_bits":7}],
        "metadata":[{"family":"a","kind":1,"help":"h","unit":"","since_ms":4}]}"#;
    assert_eq!(serde_json::from_str::<Extras>(extras).unwrap().exemplars[0].value_bits, 7);
    let settings = r#"{"record":{"id":"w","alias":null,"created_ms":1,"placement_key":2,"wrapped_key":null,"pending":null,"decided_rev":1,
        "generations":[{"generation":1,"rev":1,"from_ms":0,"shards":[3]}],"tags":{},
        "limits":{"version":1,"out_of_order_window_ms":1,"late_window_ms":1,"retention_ms":8,"exemplars_max":0}},"silences":{}}"#;
    let mut settings: Settings = serde_json::from_str(settings).unwrap();
    assert_eq!(settings.record.limits.retention_ms, 8);
    assert!(serde_json::to_string(&settings).unwrap().ends_with(r#""silences":{}}"#));
    settings.documents = Kind::ALL.map(|kind| (kind, [("n".to_owned(), "t".to_owned())].into())).into();
    let json = serde_json::to_string(&settings).unwrap();
    assert!(json.ends_with(r#""documents":{"page":{"n":"t"},"dashboard":{"n":"t"},"cost":{"n":"t"}}}"#), "{json}");
    assert_eq!(serde_json::from_str::<Settings>(&json).unwrap().documents, settings.documents);
}

#[test]
fn a_manifest_names_left_out_workspaces_only_if_there_are_any() {
    let mut manifest: Manifest = document::decode(&Keys::default(), "manifests/b", &hex::decode(MANIFEST).unwrap()).unwrap();
    assert_eq!(hex::encode(document::encode(&Keys::default(), "manifests/b", &manifest)), MANIFEST);
    manifest.left_out.push(LeftOut { workspace: "w".into(), reason: "r".into() });
    let json = serde_json::to_string(&manifest).unwrap();
    assert!(json.ends_with(r#","left_out":[{"workspace":"w","reason":"r"}]}"#), "{json}");
    assert_eq!(serde_json::from_str::<Manifest>(&json).unwrap(), manifest);
}

#[test]
fn names_of_the_format_are_told_from_foreign_ones() {
    let id = names::job_id(61_500);
    assert!(id.starts_with("19700101T000101Z-"));
    let stem = names::new_stem(&names::day_version(&names::days_of("a", 3), Day(1), DayVersion { index: 12, time_ms: 99 }));
    for name in [names::directory(&stem), names::segment(&stem, 0), names::damage_marker(&stem)] {
        assert_eq!(names::day_of(&name), Some(("a", 99)));
    }
    assert_eq!(names::backup_of(&names::listing(&id, 3)), Some(id.as_str()));
    assert!(names::is_cluster_id(&cluster::identity::random_hex()));
    for foreign in
        ["", ".DS_Store", "../x", &format!("{id}.bak"), &format!("backups/{id}/notes"), &format!("{stem}.0.bak"), "days/a/3/.nfs01"]
    {
        assert!(!names::is_job_id(foreign) && names::backup_of(foreign).is_none() && names::day_of(foreign).is_none(), "{foreign}");
    }
}
