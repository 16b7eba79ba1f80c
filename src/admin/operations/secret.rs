//! `quorate cluster new-secret`.
//!
//! Each node gets the new secrets by ssh or on its console, in its boot files and in its running agent. Only then are
//! they proposed, without a `previous_key`, so that no agent sends them under the old secret.

use std::fs;
use std::path::Path;

use super::session::{Options, Session, Stop};
use crate::admin::change::plan::REFRESH;
use crate::admin::machines::step::{Action, Plan};
use crate::admin::machines::survey::Survey;
use crate::admin::prepare::wishes::Wishes;
use crate::admin::text::file::{self, INSTALLED, new_key};
use crate::admin::voice;
use crate::api::Exit;
use crate::config::{Format, NextSecrets, blob};

/// The active configuration with the next secrets, for the nodes that boot an image.
const FOR_IMAGES: &str = "/etc/quorate/next-secrets.cred";

/// Returns the last words.
pub fn replace(options: Options<'_>) -> Result<String, Stop> {
    let mut session = Session::open(options, &[], ("", ""))?;
    // Its secrets may be in the record that this command would replace.
    if let Some(pending) = session.hosts.surveys.iter().find_map(|machine| machine.running()?.staged) {
        let why = "is pending. `quorate config status` says why, and `quorate setup` gives it up.";
        return Err(format!("Version {} {why}", pending.version).into());
    }
    finish_earlier_change(&mut session)?;
    let members: Vec<&Survey> = session.hosts.surveys.iter().filter(|machine| machine.has("member")).collect();
    // Only running members can sign the quorum disk again.
    let (is_running, signs_again) = (!members.is_empty(), members.iter().any(|member| member.reaches_qdisk()));
    let keeps_signing_key = session.cluster.qdisk.is_some() && !signs_again;
    let (key, signing_key) = (new_key(), new_key());
    session.source.edit(&|tables| {
        tables["cluster"].as_object_mut().map(|keys| keys.shift_remove("previous_key"));
        tables["cluster"]["key"] = key.as_str().into();
        if is_running {
            tables["cluster"]["format"] = Format::Three.number().into();
        }
        if signs_again {
            tables["qdisk"]["signing_key"] = signing_key.as_str().into();
        }
    });
    if keeps_signing_key {
        session
            .plan
            .warn("No member uses the quorum disk, so its signing key stays. Repeat this when one does.".into());
    }
    let secrets = NextSecrets::of(&*session.source.cluster()?);
    if is_running {
        plan_with_delivery(&mut session, &secrets);
    } else {
        session.converge(Wishes::default());
    }
    if session.show()? {
        session.consent.obtain().map_err(Stop::Ending)?;
        let done = give_to_images(&session, &secrets).and_then(|()| session.run());
        // It is usually not there.
        _ = fs::remove_file(FOR_IMAGES);
        done?;
    }
    let new = if signs_again { "a new secret and a new signing key" } else { "a new secret" };
    Ok(format!("The cluster has {new}, and refuses the old secret."))
}

/// A node that boots with an earlier secret may need the record that this command would replace.
fn finish_earlier_change(session: &mut Session) -> Result<(), Stop> {
    let mut installed = session.hosts.surveys.iter().filter_map(Survey::installed);
    if installed.all(|installed| installed.key == session.cluster.key) {
        return Ok(());
    }
    // Its secret may be the very one that has leaked, so that is replaced too.
    session.plan.warn("An earlier change of the secret is finished first. Another change follows.".into());
    session.converge(Wishes::default());
    session.carry_out()?;
    session.again()
}

/// Plans the change for machines that have the secrets, and puts the step that gives them before the examination.
fn plan_with_delivery(session: &mut Session, secrets: &NextSecrets) {
    for machine in session.hosts.surveys.iter_mut().filter(|machine| !machine.config.is_empty()) {
        machine.config = [blob::without_padding(&machine.config), &secrets.record()].concat();
    }
    session.converge(Wishes::default());
    let (machines, mut own) = (&session.hosts.surveys, Plan::default());
    own.on_each(machines, "Give each node the new secrets", Action::SendSource, &|machine| {
        (!machine.config.is_empty()).then(|| delivery(machine, secrets))
    });
    let plan = &mut session.plan;
    let Some(at) = plan.steps.iter().position(|step| step.action == Action::Examine) else { return };
    plan.steps.splice(at..at, own.steps.drain(..));
    own.on_each(machines, "Forget the new secrets", Action::Run, &|machine| {
        let length = blob::without_padding(&machine.config).len();
        (length > 0).then(|| format!("truncate -s {length} {INSTALLED}\n{REFRESH}"))
    });
    plan.undo.append(&mut own.steps);
    // Only the old boot files have both signing keys, and the slot of a node that is off is signed again last.
    let proposal = plan.steps.iter().position(|step| step.action == Action::Propose);
    let reader = machines.iter().position(|machine| machine.has("member") && machine.reaches_qdisk());
    if let Some((at, reader)) = proposal.zip(reader) {
        let command = "quorate child await-signatures".into();
        own.on(reader, "Wait until the quorum disk is signed again", Action::SendParcel, command);
        plan.steps.splice(at + 1..at + 1, own.steps);
    }
}

/// The script that takes the new text on standard input. An agent reads its file once a second.
fn delivery(machine: &Survey, secrets: &NextSecrets) -> String {
    let mut script =
        format!("cat | quorate config compile {INSTALLED} --next-secrets /dev/stdin -o {INSTALLED}\n{REFRESH}");
    if machine.has("member") {
        script += &format!(
            "\nleft=300\nuntil quorate config status --json | grep -q '\"next_secret\":{},'; do\n  \
             [ $((left -= 1)) != 0 ] || {{ echo 'The agent does not read {INSTALLED}.'; exit 1; }}\n  sleep 0.1\ndone",
            secrets.id()
        );
    }
    script
}

/// Only the operator can reach a console, so `--yes` does not answer this question.
fn give_to_images(session: &Session, secrets: &NextSecrets) -> Result<(), Stop> {
    if session.consoles.is_empty() {
        return Ok(());
    }
    let (names, path) = (session.consoles.join(", "), Path::new(FOR_IMAGES));
    if !voice::get().can_ask() {
        return Err(format!("{names} can get the secrets only on a console. Run the command in a terminal.").into());
    }
    let active = file::encode(path, &session.cluster).map_err(Stop::Failure)?;
    file::write(path, &[&active[..], &secrets.record()].concat()).map_err(Stop::Failure)?;
    let steps = format!(
        "First give the secrets to {names}. Put {FOR_IMAGES} into each image as quorate.cred. Then type `config \
         apply` on each console, and paste the output of `base64 {FOR_IMAGES}`. Continue when `config status` there \
         says that the node has the next secret."
    );
    session.consent.report().say("progress", &steps);
    voice::get().confirm().map_err(|_| Stop::Failure((Exit::No, "The secret was not changed.".into())))
}
