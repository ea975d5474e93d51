//! The memory limit that control groups put on this process.

use std::path::{Path, PathBuf};

/// Returns the lowest memory limit of the process's control group and its ancestors, in cgroup v1 and v2. `root` is `/` outside of tests.
pub(super) fn memory_limit_bytes(root: &Path) -> Option<u64> {
    let read = |path: &Path| std::fs::read_to_string(root.join(path.strip_prefix("/").unwrap_or(path))).ok();
    let (groups, mounts) = (read("/proc/self/cgroup".as_ref())?, read("/proc/self/mountinfo".as_ref())?);
    let files = mounts.lines().filter_map(|mount| limit_files(mount, &groups)).flatten();
    // An unlimited group has the word `max`, or a number above any machine's memory.
    files.filter_map(|file| read(&file)?.trim().parse().ok()).min()
}

/// Lists the files with limits for the process, if this line of `mountinfo` mounts a hierarchy that can limit memory.
fn limit_files(mount: &str, groups: &str) -> Option<Vec<PathBuf>> {
    let (location, filesystem) = mount.split_once(" - ")?;
    let [_, _, _, mounted_group, mount_point, ..] = location.split(' ').collect::<Vec<_>>()[..] else { return None };
    let has = |list: &str, controller: &str| list.split(',').any(|item| item == controller);
    let (controller, names): (_, &[&str]) = match filesystem.split(' ').collect::<Vec<_>>()[..] {
        // Above `memory.high` (systemd's `MemoryHigh=`) the kernel throttles the process.
        ["cgroup2", ..] => ("", &["memory.max", "memory.high"]),
        ["cgroup", _, options, ..] if has(options, "memory") => ("memory", &["memory.limit_in_bytes"]),
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        has(controllers, controller).then_some(group)
    })?;
    // A container without a cgroup namespace sees the host's path of its group, and has only that group mounted.
    let below_mount = Path::new(group).strip_prefix(mounted_group).unwrap_or(Path::new(""));
    let directories = below_mount.ancestors().map(|ancestor| Path::new(mount_point).join(ancestor));
    Some(directories.flat_map(|directory| names.iter().map(move |name| directory.join(name))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "30 24 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        let files = files.iter().map(|(path, text)| (format!("sys/fs/cgroup/{path}"), *text));
        for (path, text) in files.chain([("proc/self/cgroup".to_owned(), groups), ("proc/self/mountinfo".to_owned(), mounts)]) {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        memory_limit_bytes(root.path())
    }

    #[test]
    fn the_lowest_limit_of_a_service_and_its_slices_counts() {
        let group = "0::/a.slice/f.service\n";
        let (own, slice, other) = ("a.slice/f.service/memory.max", "a.slice/memory.max", "a.slice/g.service/memory.max");
        assert_eq!(limit(group, V2, &[(own, "500\n"), (slice, "max\n"), (other, "1\n")]), Some(500));
        assert_eq!(limit(group, V2, &[(own, "500\n"), (slice, "300\n")]), Some(300));
        assert_eq!(limit(group, V2, &[(own, "max\n"), ("a.slice/f.service/memory.high", "200\n")]), Some(200));
        assert_eq!(limit(group, V2, &[(own, "max\n")]), None);
    }

    #[test]
    fn limits_of_containers_and_of_cgroup_v1_count() {
        assert_eq!(limit("0::/\n", V2, &[("memory.max", "700\n")]), Some(700));
        let groups = "5:cpu,cpuacct:/other\n4:memory:/docker/c1\n0::/\n";
        let mount = |group: &str| format!("40 36 0:36 {group} /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n");
        let unlimited = ("memory/memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(limit(groups, &mount("/"), &[unlimited, ("memory/docker/c1/memory.limit_in_bytes", "900\n")]), Some(900));
        assert_eq!(limit(groups, &mount("/docker/c1"), &[("memory/memory.limit_in_bytes", "800\n")]), Some(800));
    }
}
