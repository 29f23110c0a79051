//! The time after a restore in which a server serves nobody, because a client of the old history
//! may still rely on its lock.
//!
//! ```text
//! start-delay.HEX    HEX is the first zxid of the restored history
//!   line 1           the delay, in ms
//!   line 2           the monotonic clock at the restore, in ms      only if the clock has a name
//!   line 3           the name of that clock                         likewise
//! ```
//!
//! The time of day can jump, so it proves nothing. Time counts only if the same monotonic clock has
//! measured it. After a reboot, or on another machine, the whole delay remains.
//!
//! A restore writes the file before it replaces the history. If it then fails, the zxid in the name
//! is above the old history, and the file has no effect.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use zk_proto::Zxid;

use crate::directories::DataDirectories;
use crate::names::{self, DataFile};
use crate::{FileSystem, IoError, atomic};

/// Only this many bytes of the file are read. It is much shorter.
const FILE_BYTES_MAX: usize = 4096;

/// The part of a restore's delay that has not passed yet.
#[derive(Debug)]
pub struct StartDelay {
    fs: Arc<dyn FileSystem>,
    /// The files of all restores, oldest first.
    files: Vec<DataFile>,
    remaining: Duration,
}

impl StartDelay {
    /// Reads the delay of the history that ends with `last_zxid`. Returns `None` if the directory
    /// has no such file. `fallback` is the delay if the file is corrupt.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn read(
        fs: Arc<dyn FileSystem>,
        data_dir: &Path,
        last_zxid: Zxid,
        fallback: Duration,
    ) -> Result<Option<Self>, IoError> {
        let files = names::list_start_delays(&*fs, &data_dir.join(names::VERSION_DIR))?;
        if files.is_empty() {
            return Ok(None);
        }
        let remaining = match files.iter().rfind(|file| file.zxid <= last_zxid) {
            Some(file) => {
                let content = atomic::read_if_exists(&*fs, &file.path, FILE_BYTES_MAX)?;
                let now = ClockReading::now();
                remaining_delay(&content.unwrap_or_default(), now.as_ref()).unwrap_or(fallback)
            }
            None => Duration::ZERO,
        };
        Ok(Some(Self {
            fs,
            files,
            remaining,
        }))
    }

    /// How long the server had to wait when it read the file.
    #[must_use]
    pub const fn remaining(&self) -> Duration {
        self.remaining
    }

    /// Records that the delay has passed, so that no later start waits.
    ///
    /// # Errors
    /// [`IoError`]. A start after the next reboot may wait again.
    pub fn finish(self) -> Result<(), IoError> {
        for DataFile { path, .. } in &self.files {
            atomic::remove_if_exists(&*self.fs, path)?;
            atomic::sync_dir(&*self.fs, path.parent().unwrap_or(path))?;
        }
        Ok(())
    }
}

/// Begins the delay of the history that begins with `zxid`, durably.
pub(super) fn write(dirs: &DataDirectories, zxid: Zxid, delay: Duration) -> Result<(), IoError> {
    let text = encode(delay, ClockReading::now().as_ref());
    let name = names::start_delay_name(zxid);
    dirs.replace_file(&dirs.snap_dir, &name, text.as_bytes())
}

/// A time on the monotonic clock that all processes of a machine share until its next boot.
#[derive(Debug)]
struct ClockReading {
    time: Duration,
    /// Only readings with the same name can be compared.
    clock_name: String,
}

impl ClockReading {
    /// Returns `None` if the system does not name its clock. Only Linux does.
    fn now() -> Option<Self> {
        let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        // A container can have a time namespace, which shifts the clock.
        let offsets = match std::fs::read_to_string("/proc/self/timens_offsets") {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            offsets => offsets.ok()?,
        };
        let mut words = vec![boot_id.split_whitespace().next()?];
        words.extend(offsets.split_whitespace());
        Some(Self {
            time: clock_gettime(ClockId::Monotonic).try_into().ok()?,
            clock_name: words.join(" "),
        })
    }
}

fn encode(delay: Duration, now: Option<&ClockReading>) -> String {
    let delay_ms = delay.as_millis();
    match now {
        Some(now) => format!("{delay_ms}\n{}\n{}\n", now.time.as_millis(), now.clock_name),
        None => format!("{delay_ms}\n"),
    }
}

/// Returns `None` if the content has no delay.
fn remaining_delay(content: &[u8], now: Option<&ClockReading>) -> Option<Duration> {
    let parse_millis = |line: &str| line.parse().ok().map(Duration::from_millis);
    let mut lines = str::from_utf8(content).ok()?.strip_suffix('\n')?.lines();
    let delay = parse_millis(lines.next()?)?;
    let passed = match (lines.next().and_then(parse_millis), lines.next(), now) {
        (Some(restored_at), Some(clock_name), Some(now)) if clock_name == now.clock_name => {
            now.time.saturating_sub(restored_at)
        }
        _ => Duration::ZERO,
    };
    Some(delay.saturating_sub(passed))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_secs(40);

    fn reading(clock_name: &str, seconds: u64) -> ClockReading {
        ClockReading {
            time: Duration::from_secs(seconds),
            clock_name: clock_name.to_owned(),
        }
    }

    #[test]
    fn only_time_on_the_clock_of_the_restore_shortens_the_delay() {
        let content = encode(DELAY, Some(&reading("boot 1", 100)));
        assert_eq!(content, "40000\n100000\nboot 1\n");
        for (now, seconds_left) in [
            (Some(reading("boot 1", 100)), 40),
            (Some(reading("boot 1", 130)), 10),
            (Some(reading("boot 1", 141)), 0),
            (Some(reading("boot 1", 99)), 40),
            (Some(reading("boot 2", 141)), 40),
            (None, 40),
        ] {
            let remaining = remaining_delay(content.as_bytes(), now.as_ref());
            assert_eq!(
                remaining,
                Some(Duration::from_secs(seconds_left)),
                "{now:?}"
            );
        }
        let without_clock = encode(DELAY, None);
        let now = reading("boot 1", 141);
        assert_eq!(
            remaining_delay(without_clock.as_bytes(), Some(&now)),
            Some(DELAY)
        );
    }

    #[test]
    fn no_part_of_the_file_gives_a_shorter_delay() {
        let content = encode(DELAY, Some(&reading("boot 1", 100)));
        for length in 0..content.len() {
            let part = &content.as_bytes()[..length];
            let remaining = remaining_delay(part, Some(&reading("boot 1", 130)));
            assert!(matches!(remaining, None | Some(DELAY)), "{length}");
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn two_readings_of_this_machine_can_be_compared() {
        let [first, second] = [(); 2].map(|()| ClockReading::now().unwrap());
        assert_eq!(first.clock_name, second.clock_name);
        assert!(first.time <= second.time);
    }
}
