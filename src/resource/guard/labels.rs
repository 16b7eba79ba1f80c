//! Remembers what each device contains, and reads that without waiting long for a disk that hangs.

use std::collections::HashMap;
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use super::table::Device;
use crate::drv::disk::label::Label;
use crate::resource::device;
use crate::resource::task::DeviceId;

/// Nobody waits for a read that is older than this.
const READ_WITHIN: Duration = Duration::from_secs(2);

/// What is known of a device.
pub enum Known {
    /// The result of the last read that has succeeded.
    Label(Arc<Label>),
    /// Its first read hangs.
    Late,
    Unreadable,
}

#[derive(Default)]
struct Reads {
    last: Option<Arc<Label>>,
    /// Set while a read is under way: when it is late.
    until: Option<Instant>,
}

#[derive(Default)]
pub struct Labels {
    reads: Mutex<HashMap<DeviceId, Reads>>,
    has_ended: Condvar,
}

impl Labels {
    /// Reads the devices side by side: all of them if `is_fresh`, otherwise those that were never read.
    pub fn of(&'static self, devices: &[Device], is_fresh: bool) -> Vec<Known> {
        let mut all = self.reads.lock().unwrap();
        let mut known = Vec::new();
        for device in devices {
            let reads = all.entry(device.id).or_default();
            if reads.until.is_none() && (is_fresh || reads.last.is_none()) && self.begin_read(device.clone()) {
                reads.until = Some(Instant::now() + READ_WITHIN);
            }
        }
        for device in devices {
            let reads = all.entry(device.id).or_default();
            if (is_fresh || reads.last.is_none())
                && let Some(until) = reads.until
            {
                let goes_on =
                    |all: &mut HashMap<_, Reads>| all.get(&device.id).is_some_and(|it| it.until == Some(until));
                let time = until.saturating_duration_since(Instant::now());
                all = self.has_ended.wait_timeout_while(all, time, goes_on).unwrap().0;
            }
            known.push(match all.entry(device.id).or_default() {
                Reads { last: Some(label), .. } => Known::Label(Arc::clone(label)),
                Reads { until: Some(_), .. } => Known::Late,
                Reads { until: None, .. } => Known::Unreadable,
            });
        }
        known
    }

    /// The result of the last read. This reads nothing.
    pub fn last(&self, id: DeviceId) -> Option<Arc<Label>> {
        self.reads.lock().unwrap().get(&id)?.last.clone()
    }

    /// Forgets the devices that the kernel has removed.
    pub fn drop_removed(&self) {
        self.reads.lock().unwrap().retain(|id, reads| reads.until.is_some() || !device::is_gone(*id));
    }

    fn begin_read(&'static self, device: Device) -> bool {
        let read = move || {
            let label = Label::read(&device.path).ok().map(Arc::new);
            let mut all = self.reads.lock().unwrap();
            let reads = all.entry(device.id).or_default();
            *reads = Reads { last: label.or(reads.last.take()), until: None };
            self.has_ended.notify_all();
        };
        thread::Builder::new().spawn(read).is_ok()
    }
}
