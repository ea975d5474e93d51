use super::*;

const BLOCK: &str = "01ARZ3NDEKTSV4RRFFQ69G5FAV";
const HEAD_FILES: [&str; 4] = ["wal/00000000", "wal/checkpoint.00000003/00000000", "wbl/00000000", "chunks_head/000001"];
/// Files that Prometheus does not open. `@` stands for the name of a block.
const STRAY_FILES: [&str; 10] = [
    "snapshots/first/@/meta.json",
    "snapshots/second/@/meta.json",
    "backup/@/meta.json",
    "backup/wal/00000000",
    "lost+found/@/meta.json",
    "@.tmp-for-creation/meta.json",
    "@.bak/meta.json",
    "meta.json",
    "01BX5ZZKBKACTAV9WEVGEMMVRZ",
    "flotilla/imported-blocks",
];

fn write(directory: &Path, file: &str) {
    let path = directory.join(file.replace('@', BLOCK));
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, "more than a header").unwrap();
}

/// Every stray file alone, and every pair of them.
fn stray_pairs() -> impl Iterator<Item = [&'static str; 2]> {
    (0..STRAY_FILES.len()).flat_map(|first| (0..=first).map(move |second| [STRAY_FILES[first], STRAY_FILES[second]]))
}

#[test]
fn a_directory_with_a_log_gives_what_prometheus_opens_whatever_else_it_holds() {
    for strays in stray_pairs() {
        for head in HEAD_FILES {
            let root = tempfile::tempdir().unwrap();
            let data = root.path().join("data");
            strays.into_iter().chain([head]).for_each(|file| write(&data, file));
            for blocks in [Vec::new(), vec![data.join(BLOCK)]] {
                blocks.iter().for_each(|block| write(block, "meta.json"));
                for source in [data.as_path(), root.path()] {
                    let found = find(source).unwrap();
                    assert_eq!(found.blocks, blocks, "{head} {strays:?}");
                    assert_eq!(found.own_head(), Some(&data), "{head} {strays:?}");
                    let reported = ["backup/@/meta.json", "@.bak/meta.json"].into_iter().filter(|file| strays.contains(file));
                    assert_eq!(found.deeper.len(), reported.count(), "{head} {strays:?}");
                }
            }
        }
    }
}

#[test]
fn a_directory_without_a_log_is_searched_for_blocks() {
    for block in ["@", "renamed", "tenant/@", "snapshots/first/@"] {
        let root = tempfile::tempdir().unwrap();
        let block = root.path().join(block.replace('@', BLOCK));
        write(&block, "meta.json");
        fs::create_dir(root.path().join("wal")).unwrap();
        assert_eq!(find(root.path()).unwrap().blocks, [block]);
    }
}

#[test]
fn a_takeover_sees_no_stray_file_and_no_import_misses_a_broken_link() {
    for strays in stray_pairs() {
        let root = tempfile::tempdir().unwrap();
        let data = root.path();
        strays.into_iter().for_each(|file| write(data, file));
        let found = data_directory(data).unwrap();
        assert!(found.blocks.is_empty() && found.heads.is_empty() && found.deeper.is_empty(), "{found:?}");

        [BLOCK, "wal"].into_iter().for_each(|link| std::os::unix::fs::symlink("unmounted", data.join(link)).unwrap());
        for found in [data_directory(data).unwrap(), find(data).unwrap()] {
            assert_eq!(found.blocks, [data.join(BLOCK)]);
            assert_eq!(found.broken_links, [data.join("wal")]);
            assert_eq!(found.own_head().unwrap(), data);
        }
    }
}
