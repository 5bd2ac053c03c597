//! The clocks that all processes on the machine share (R3).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coordinator_backend_kit::Uptime;

/// The longest acceptable time between reading the two clocks.
const MAX_GAP: Duration = Duration::from_millis(1);
const ATTEMPTS: usize = 16;

/// Reads the wall clock and, if the platform has a system-wide monotonic clock, the time since
/// boot.
pub(crate) fn now() -> (SystemTime, Option<Uptime>) {
    let Some((boot, read)) = platform::boot_clock() else {
        return (SystemTime::now(), None);
    };
    let mut attempts = 1;
    loop {
        let elapsed = read();
        let wall = SystemTime::now();
        // Retry if the thread was preempted between the two readings.
        if read().saturating_sub(elapsed) <= MAX_GAP || attempts == ATTEMPTS {
            return (without_jitter(wall, elapsed), Some(Uptime { boot, elapsed }));
        }
        attempts += 1;
    }
}

/// Rounds the offset between the clocks up to a whole millisecond.
///
/// Any change in the offset shifts every time in a record. With a stable offset, a heartbeat only
/// changes its own member's bytes, and SQLite skips the other pages of the group's record.
fn without_jitter(wall: SystemTime, elapsed: Duration) -> SystemTime {
    let nanos = wall.duration_since(UNIX_EPOCH + elapsed).unwrap_or_default().subsec_nanos();
    wall + Duration::from_nanos((nanos.next_multiple_of(1_000_000) - nanos).into())
}

/// Reads the kernel's wall clock. On Linux, rustix bypasses the C library, so all processes agree
/// even if one of them runs under a tool such as libfaketime.
pub(crate) fn machine_time() -> SystemTime {
    #[cfg(unix)]
    if let Ok(time) =
        Duration::try_from(rustix::time::clock_gettime(rustix::time::ClockId::Realtime))
    {
        return UNIX_EPOCH + time;
    }
    SystemTime::now()
}

/// Returns the wall clock time in microseconds since the Unix epoch.
pub(crate) fn wall_micros() -> u64 {
    u64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_micros()).unwrap_or(0)
}

/// The clock used for message retention, in seconds since the Unix epoch. It ignores wall clock
/// steps. The first process to open the database sets its reference time, and later processes read
/// that time from the run folder.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MessageClock {
    anchor: Option<Anchor>,
}

#[derive(Debug, Clone, Copy)]
struct Anchor {
    /// The boot ID.
    boot: u64,
    /// The wall-clock time at which the system booted.
    booted_at: u64,
}

impl MessageClock {
    /// The wall clock, for a process that never writes or deletes a message.
    pub(crate) const WALL: Self = Self { anchor: None };

    /// Resumes the `stored` clock if it is from this boot. Otherwise, starts from the wall clock.
    pub(crate) fn resume(stored: &str) -> Self {
        let mut numbers = stored.split_whitespace().flat_map(str::parse);
        let stored = match (numbers.next(), numbers.next()) {
            (Some(boot), Some(booted_at)) => Some(Anchor { boot, booted_at }),
            _ => None,
        };
        let (_, uptime) = now();
        let anchor = uptime.map(|Uptime { boot, elapsed }| {
            let booted_at = (wall_micros() / 1_000_000).saturating_sub(elapsed.as_secs());
            stored.filter(|stored| stored.boot == boot).unwrap_or(Anchor { boot, booted_at })
        });
        Self { anchor }
    }

    pub(crate) fn stored(self) -> Option<String> {
        let Anchor { boot, booted_at } = self.anchor?;
        Some(format!("{boot} {booted_at}\n"))
    }

    pub(crate) fn seconds(self) -> u64 {
        let (_, uptime) = now();
        match (self.anchor, uptime) {
            (Some(anchor), Some(uptime)) if anchor.boot == uptime.boot => {
                anchor.booted_at.saturating_add(uptime.elapsed.as_secs())
            }
            _ => wall_micros() / 1_000_000,
        }
    }
}

#[cfg(any(target_os = "linux", target_os = "android"))]
mod platform {
    use std::time::Duration;
    use std::{fs, io};

    use rustix::time::{ClockId, Timespec, clock_gettime};
    use xxhash_rust::xxh3::xxh3_64;

    /// Returns the host's boot ID and `CLOCK_BOOTTIME`, which includes time spent suspended.
    /// Nothing is cached, because a process can be checkpointed and restored elsewhere.
    pub(super) fn boot_clock() -> Option<(u64, impl Fn() -> Duration)> {
        let boot = xxh3_64(&fs::read("/proc/sys/kernel/random/boot_id").ok()?);
        let offset = namespace_offset()?;
        let read = move || {
            clock_gettime(ClockId::Boottime)
                .checked_sub(offset)
                .and_then(|uptime| uptime.try_into().ok())
                .unwrap_or_default()
        };
        Some((boot, read))
    }

    /// Returns the offset of this process's time namespace from the host.
    fn namespace_offset() -> Option<Timespec> {
        let offsets = match fs::read_to_string("/proc/self/timens_offsets") {
            // The kernel doesn't support time namespaces.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Some(Timespec::default());
            }
            offsets => offsets.ok()?,
        };
        // The file describes the namespace of future child processes, which may not be our own.
        let namespace = |name| fs::read_link(format!("/proc/self/ns/{name}")).ok();
        if namespace("time") != namespace("time_for_children") {
            return None;
        }
        let mut boottime = offsets.lines().nth(1)?.split_whitespace().skip(1);
        Some(Timespec {
            tv_sec: boottime.next()?.parse().ok()?,
            tv_nsec: boottime.next()?.parse().ok()?,
        })
    }
}

#[cfg(target_os = "macos")]
mod platform {
    use std::process::Command;
    use std::sync::LazyLock;
    use std::time::Duration;

    use rustix::time::{ClockId, clock_gettime};
    use xxhash_rust::xxh3::xxh3_64;

    /// The boot ID, read with the `sysctl` command because calling `sysctlbyname` directly would
    /// require `unsafe`.
    static BOOT: LazyLock<Option<u64>> = LazyLock::new(|| {
        let output =
            Command::new("/usr/sbin/sysctl").args(["-n", "kern.bootsessionuuid"]).output().ok()?;
        output.status.success().then(|| xxh3_64(&output.stdout))
    });

    /// Returns the boot ID and `CLOCK_MONOTONIC`, which includes sleep on macOS.
    pub(super) fn boot_clock() -> Option<(u64, impl Fn() -> Duration)> {
        let read = || Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default();
        Some(((*BOOT)?, read))
    }
}

#[cfg(not(any(target_os = "linux", target_os = "android", target_os = "macos")))]
mod platform {
    pub(super) fn boot_clock() -> Option<(u64, fn() -> std::time::Duration)> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_between_the_two_readings_does_not_change_the_offset() {
        // Windows counts time in units of 100 ns.
        let elapsed = Duration::new(500, 123_456_700);
        let wall = |nanos| UNIX_EPOCH + Duration::new(1_700_000_000, nanos) + elapsed;
        for nanos in [4_000_100, 4_300_000, 5_000_000] {
            assert_eq!(without_jitter(wall(nanos), elapsed), wall(5_000_000));
        }
    }
}
