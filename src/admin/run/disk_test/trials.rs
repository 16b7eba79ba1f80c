//! The trials: everything that docs/internals/PROTOCOL.md needs of a disk, as requests to machines A and B with the
//! answers that a sound target gives. Each trial starts from the state that the previous one leaves.

use super::answer::Answer;

/// Sends a request to machine 0 or 1 and returns its answer. An error ends the check without a verdict.
pub type Ask<'a> = dyn FnMut(usize, &str) -> Result<Answer, String> + 'a;

/// A property that fencing cannot do without.
pub struct Trial {
    /// Its name in JSON.
    pub id: &'static str,
    /// Its line in the table.
    pub text: &'static str,
    /// Steps like `A read-keys: none`, separated by commas. The default answer is `good`, and `*` is any.
    steps: &'static str,
    /// The usual cause of a failure.
    pub hint: &'static str,
}

const NO_RESERVATIONS: &str = "Enable persistent reservations for this disk in the hypervisor or the storage. If the \
    hypervisor has no reservations, use iSCSI from inside the guests.";
const NO_REGISTRATION: &str = "On the Linux target (LIO), create the directory pr in the directory that \
    /sys/kernel/config/target/dbroot names. Elsewhere, enable persistent reservations for this disk in the hypervisor \
    or the storage, or use iSCSI from inside the guests.";
const ONE_INITIATOR: &str = "The target may mistake both machines for one: give each its own initiator name \
    (/etc/iscsi/initiatorname.iscsi) or NVMe host ID (/etc/nvme/hostid). If the disk comes from a hypervisor, use \
    iSCSI from inside the guests.";
const FAULTY: &str = "The target does not follow SPC-4 here; use another. If the disk comes from a hypervisor, use \
    iSCSI from inside the guests.";

/// In the order in which they run.
pub const TRIALS: [Trial; 12] = [
    Trial {
        id: "shared",
        text: "Each machine reads the other's direct writes",
        steps: "B read: old data, A write A, B read: A, A restore, B read: old data, \
                B write B, A read: B, B restore, A read: old data",
        hint: "These may be two disks with one WWID, or a host caches the disk, or it is read-only.",
    },
    Trial {
        id: "reservations",
        text: "Keys and reservation can be read",
        steps: "A read-keys: none, B read-keys: none, A read-reservation: none, B read-reservation: none",
        hint: NO_RESERVATIONS,
    },
    Trial {
        id: "register",
        text: "A key can be registered and replaced",
        steps: "A register C, B read-keys: C, A register A, B read-keys: A",
        hint: NO_REGISTRATION,
    },
    Trial {
        id: "initiators",
        text: "The machines are distinct initiators",
        steps: "B register B, A read-keys: A B, B read-keys: A B",
        hint: ONE_INITIATOR,
    },
    Trial {
        id: "confirm",
        text: "Only its owner can confirm a key; other keys stay",
        steps: "A confirm A, A read-keys: A B, B confirm B, A read-keys: A B, \
                B confirm A: reservation conflict, A read-keys: A B",
        hint: FAULTY,
    },
    Trial {
        id: "reserve",
        text: "Reservation of type 5 (write exclusive, registrants only)",
        steps: "A reserve A, B read-reservation: A type 5, B reserve B: *, A read-reservation: A type 5",
        hint: FAULTY,
    },
    Trial {
        id: "registrant",
        text: "Every registrant can write",
        steps: "A write A, B read: A, B write B, A read: B, A restore",
        hint: ONE_INITIATOR,
    },
    Trial {
        id: "stranger",
        text: "A machine without a key can read but not write",
        steps: "B unregister B, A read-keys: A, B write B: reservation conflict, B read: old data",
        hint: ONE_INITIATOR,
    },
    Trial {
        id: "preempt",
        text: "A fence removes the victim's key and no other",
        steps: "B register B, A preempt A C: *, A read-keys: A B, \
                A preempt A B, A read-keys: A, A read-reservation: A type 5",
        hint: FAULTY,
    },
    Trial {
        id: "victim",
        text: "The victim can neither write nor fence back",
        steps: "B write B: reservation conflict, A read: old data, B confirm B: reservation conflict, \
                B preempt B A: *, B read-keys: A, A write A, A restore",
        hint: FAULTY,
    },
    Trial {
        id: "holder",
        text: "A fence of the holder takes over the reservation",
        steps: "B register B, B preempt B A, B read-keys: B, B read-reservation: B type 5, \
                A write A: reservation conflict, B read: old data, B write B, B restore",
        hint: FAULTY,
    },
    Trial {
        id: "rejoin",
        text: "A fenced machine can register and write again",
        steps: "A register A, B read-keys: A B, A write A, B read: A, A restore",
        hint: FAULTY,
    },
];

/// Whether the target can show that a fenced node's writes are over.
#[derive(Debug, Default, PartialEq, Eq)]
pub enum Evidence {
    /// It is of no kind that can.
    #[default]
    None,
    /// It is Linux's NVMe target, whose abort waits for them.
    Abort,
    /// It is LIO, and a login has ended the other machine's session.
    Login,
    /// The same, but its maker has changed it. Nobody has measured whether that login waits.
    UnknownLogin,
    /// It is LIO, and the trial was left out for this reason.
    NotTried(String),
    /// It is LIO, and the trial has failed for this reason.
    Failed(String),
}

/// The results. The optional abilities are known only if all trials passed.
#[derive(Debug, Default)]
pub struct Findings {
    /// The number of trials that passed.
    pub passed: usize,
    /// The wrong answer in the next one.
    pub fault: Option<String>,
    /// PREEMPT AND ABORT works.
    pub abort: bool,
    /// The target says that keys survive a power loss.
    pub persist: bool,
    /// READ FULL STATUS tells the machines apart.
    pub full_status: bool,
    /// The use of `fencing.evidence`.
    pub evidence: Evidence,
    /// It is LIO under another vendor's name.
    pub is_changed_lio: bool,
}

/// Runs the trials up to the first that fails.
pub fn run(ask: &mut Ask<'_>) -> Result<Findings, String> {
    let mut found = Findings::default();
    for trial in &TRIALS {
        if trial.id == "register" {
            // An agent asks the same before it registers, see `scsi::abort_probe`.
            found.abort = matches!(probe(ask, "preempt-abort A A")?, Answer::Conflict | Answer::Good);
            found.persist = matches!(probe(ask, "report-capabilities")?, Answer::Persistence { is_capable: true, .. });
        }
        for step in trial.steps.split(", ") {
            let (request, wanted) = step[2..].split_once(": ").unwrap_or((&step[2..], "good"));
            let (request, answer) = found.send(ask, usize::from(step.starts_with('B')), request)?;
            // Foreign keys are no fault of the target.
            if matches!(answer, Answer::Keys { has_foreign: true, .. }) {
                return Err(format!("a third machine has begun to use the disk (keys: {answer})."));
            }
            if wanted != "*" && answer.to_string() != wanted {
                found.fault =
                    Some(format!("machine {}, {request}: expected \"{wanted}\", got \"{answer}\"", &step[..1]));
                return Ok(found);
            }
        }
        found.passed += 1;
    }
    found.persist &= matches!(probe(ask, "report-capabilities")?, Answer::Persistence { is_active: true, .. });
    found.full_status = probe(ask, "read-full-status")? == Answer::DistinctPorts(true);
    let kind = ask(0, "target-kind")?.to_string();
    found.is_changed_lio = kind == "changed lio";
    found.evidence = match kind.as_str() {
        "nvmet" if found.abort => Evidence::Abort,
        "lio" => try_login(ask, Evidence::Login)?,
        "changed lio" => try_login(ask, Evidence::UnknownLogin)?,
        _ => Evidence::None,
    };
    Ok(found)
}

/// Lets A log in as B, which has its key by now. Returns `success` if B is on another connection afterwards.
fn try_login(ask: &mut Ask<'_>, success: Evidence) -> Result<Evidence, String> {
    let connections = [ask(0, "connection")?, ask(1, "connection")?];
    for (machine, connection) in ["A", "B"].into_iter().zip(&connections) {
        if let Answer::Failed(why) = connection {
            return Ok(Evidence::NotTried(format!("machine {machine} {why}")));
        }
    }
    if let Answer::Failed(why) = ask(0, "end-session B")? {
        return Ok(Evidence::Failed(why));
    }
    // The read waits until B has logged in again.
    ask(1, "read")?;
    Ok(match ask(1, "connection")? {
        same if same == connections[1] => Evidence::Failed("the login has left the session of machine B alone".into()),
        Answer::Text(_) => success,
        _ => Evidence::Failed("machine B has not logged in again".into()),
    })
}

/// Some hosts reject an unknown command like a failed path. Like an agent, this believes the third such answer.
fn probe(ask: &mut Ask<'_>, request: &str) -> Result<Answer, String> {
    for _ in 0..2 {
        let answer = ask(0, request)?;
        if answer != Answer::PathFailed {
            return Ok(answer);
        }
    }
    ask(0, request)
}

impl Findings {
    /// Sends a request in the strongest form that the target has. Returns that form and the answer.
    fn send(&mut self, ask: &mut Ask<'_>, machine: usize, request: &str) -> Result<(String, Answer), String> {
        let sent = match request.split_once(' ') {
            Some(("preempt", keys)) if self.abort => format!("preempt-abort {keys}"),
            Some(("register" | "confirm" | "unregister", _)) if self.persist => format!("{request} aptpl"),
            _ => request.into(),
        };
        let answer = ask(machine, &sent)?;
        // A target that checks the key before the service action passes the probe without having the command.
        if sent.starts_with("preempt-abort") && matches!(answer, Answer::InvalidField(_)) {
            self.abort = false;
            return self.send(ask, machine, request);
        }
        Ok((sent, answer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_has_worked_only_if_the_other_machine_has_a_new_connection() {
        let port = |number: &str| Answer::Text(number.into());
        let has_worked = |before: Answer, after: Answer| {
            let mut answers = [port("1"), before, Answer::Good, Answer::Good, after].into_iter();
            let verdict = try_login(&mut |_, _| Ok(answers.next().unwrap()), Evidence::Login);
            matches!(verdict, Ok(Evidence::Login))
        };
        let failed = || Answer::Failed("has no connection".into());
        assert!(has_worked(port("2"), port("3")));
        assert!(!has_worked(port("2"), port("2")));
        assert!(!has_worked(port("2"), failed()));
        assert!(!has_worked(failed(), port("3")));
    }
}
