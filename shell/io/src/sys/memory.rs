//! Detects how much memory the system allows this process to use.

use pico_core::internal::memory::MemoryBudget;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::{fs, io};

/// The limit of all default budgets, or `None` if the system reports none.
static LIMIT: LazyLock<Option<Arc<AtomicUsize>>> = LazyLock::new(|| {
    let bytes = system_limit(|path| fs::read_to_string(path).ok())?;
    Some(Arc::new(AtomicUsize::new(bytes)))
});

/// Returns a new budget for the lowest of the machine's memory, the limits of the process's control
/// groups (as in a container or with systemd's `MemoryMax`) and its data size limit (`ulimit -d`).
pub(crate) fn default_budget() -> MemoryBudget {
    LIMIT.clone().map_or_else(MemoryBudget::default, MemoryBudget::with_changing_limit)
}

/// Returns whether the system reports a limit, which can then change.
pub(crate) fn has_system_limit() -> bool {
    LIMIT.is_some()
}

/// Applies the system's current limit to all default budgets.
pub(crate) fn refresh_limit() {
    if let Some(limit) = &*LIMIT {
        update(limit, |path| fs::read_to_string(path));
    }
}

/// Keeps the previous limit if a file cannot be read now, as in a process without a free file
/// descriptor. That file may have the lowest limit.
fn update(limit: &AtomicUsize, read: impl Fn(&Path) -> io::Result<String>) {
    let is_complete = std::cell::Cell::new(true);
    let bytes = system_limit(|path| {
        let text = read(path);
        if let Err(error) = &text
            && !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied)
        {
            is_complete.set(false);
        }
        text.ok()
    });
    if let Some(bytes) = bytes.filter(|_| is_complete.get()) {
        limit.store(bytes, Relaxed);
    }
}

#[cfg(not(target_os = "linux"))]
fn system_limit(_read: impl Fn(&Path) -> Option<String>) -> Option<usize> {
    None
}

#[cfg(target_os = "linux")]
fn system_limit(read: impl Fn(&Path) -> Option<String>) -> Option<usize> {
    use rustix::process::{Resource, getrlimit};
    let system = rustix::system::sysinfo();
    #[allow(clippy::useless_conversion, reason = "the field has 32 bits on some platforms")]
    let machine = u64::from(system.totalram).saturating_mul(system.mem_unit.into());
    let limits = [
        Some(machine),
        visible_memory(&read),
        cgroup_limit(&read),
        getrlimit(Resource::Data).current,
    ];
    let lowest = limits.into_iter().flatten().filter(|limit| *limit > 0).min()?;
    Some(usize::try_from(lowest).unwrap_or(usize::MAX).min(isize::MAX.unsigned_abs()))
}

/// Returns the memory in `/proc/meminfo`. LXC shows a container's limit only there.
#[cfg(target_os = "linux")]
fn visible_memory(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    field(&read("/proc/meminfo".as_ref())?, "MemTotal:")?.checked_mul(1024)
}

/// Returns the number after `name` at the start of a line.
#[cfg(target_os = "linux")]
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
}

/// Returns the lowest memory limit of the process's control group and its ancestors, in cgroup v1
/// or v2. A container may see only its own group, at the root of the hierarchy.
#[cfg(target_os = "linux")]
fn cgroup_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let mut limits = Vec::new();
    for line in read(Path::new("/proc/self/cgroup"))?.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let Some((controllers, group)) = fields.next().zip(fields.next()) else { continue };
        let (root, files): (_, &[_]) = if controllers.is_empty() {
            ("/sys/fs/cgroup", &["memory.max", "memory.high"])
        } else if controllers.split(',').any(|name| name == "memory") {
            ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
        } else {
            continue;
        };
        for ancestor in Path::new(group.trim_start_matches('/')).ancestors() {
            let directory = Path::new(root).join(ancestor);
            let values = files.iter().filter_map(|file| read(&directory.join(file)));
            limits.extend(values.filter_map(|value| value.trim().parse::<u64>().ok()));
            // With cgroup v1, this includes the limits of ancestors that a container cannot see.
            let statistics = read(&directory.join("memory.stat")).unwrap_or_default();
            limits.extend(field(&statistics, "hierarchical_memory_limit "));
        }
    }
    limits.into_iter().min()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    fn limit_with(files: &[(&str, &str)]) -> Option<u64> {
        cgroup_limit(|path| {
            let file = files.iter().find(|(name, _)| Path::new(name) == path);
            file.map(|(_, text)| (*text).to_owned())
        })
    }

    #[test]
    fn budget_follows_the_limit_unless_a_file_cannot_be_read() {
        let limit = Arc::new(AtomicUsize::new(3000));
        let budget = MemoryBudget::with_changing_limit(Arc::clone(&limit));
        for (content, expected) in [(Some("1000"), 1000), (None, 1000), (Some("2000"), 2000)] {
            update(&limit, |path| match path.to_str() {
                Some("/proc/self/cgroup") => Ok("0::/".into()),
                Some("/sys/fs/cgroup/memory.max") => {
                    content.map(String::from).ok_or_else(|| rustix::io::Errno::MFILE.into())
                }
                _ => Err(io::ErrorKind::NotFound.into()),
            });
            assert_eq!(budget.limit(), expected);
        }
    }

    #[test]
    fn lowest_limit_of_a_service_and_its_slice_applies() {
        let files = [
            ("/proc/self/cgroup", "0::/system.slice/pico.service\n"),
            ("/sys/fs/cgroup/system.slice/pico.service/memory.max", "max\n"),
            ("/sys/fs/cgroup/system.slice/pico.service/memory.high", "3000\n"),
            ("/sys/fs/cgroup/system.slice/memory.max", "2000\n"),
        ];
        assert_eq!(limit_with(&files), Some(2000));
        assert_eq!(limit_with(&files[..3]), Some(3000));
        assert_eq!(limit_with(&files[..2]), None);
    }

    #[test]
    fn limit_of_a_container_is_found_at_the_root_of_its_hierarchy() {
        let v2 = [("/proc/self/cgroup", "0::/\n"), ("/sys/fs/cgroup/memory.max", "1000\n")];
        assert_eq!(limit_with(&v2), Some(1000));
        let v1 = [
            ("/proc/self/cgroup", "5:cpu,cpuacct:/docker/1f\n4:memory:/docker/1f\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "1000\n"),
        ];
        assert_eq!(limit_with(&v1), Some(1000));
    }

    #[test]
    fn limit_above_the_visible_hierarchy_is_found() {
        let ecs = [
            ("/proc/self/cgroup", "4:memory:/ecs/1f\n"),
            ("/sys/fs/cgroup/memory/memory.stat", "rss 5\nhierarchical_memory_limit 1000\n"),
        ];
        assert_eq!(limit_with(&ecs), Some(1000));
        let lxc = |_: &Path| Some("MemTotal:  262144 kB\nMemFree: 1 kB\n".into());
        assert_eq!(visible_memory(lxc), Some(256 << 20));
    }
}
