//! `quorate cluster new-secret`.

use serde_json::Value;

use super::session::{Options, Session, Stop};
use crate::admin::prepare::wishes::Wishes;
use crate::admin::text::file::new_key;

/// Returns the last words.
///
/// It takes two changes: with the first the nodes accept both secrets, and with the second only the new one.
pub fn replace(options: Options<'_>) -> Result<String, Stop> {
    let mut session = Session::open(options, &[], ("", ""))?;
    let mut installed = session.hosts.surveys.iter().filter_map(|machine| machine.installed());
    let is_under_way = session.cluster.previous_key.is_some() || installed.any(|it| it.previous_key.is_some());
    // The secret of an unfinished change may be old, and the very one that has leaked. So it is replaced too.
    if is_under_way {
        session.plan.warn("An earlier change of the secret is finished first. Two more changes follow.".into());
        change(&mut session, &|_| {})?;
    } else {
        session.plan.warn("This takes two changes, and the second one follows by itself.".into());
    }
    let key = new_key();
    change(&mut session, &|tables| {
        tables["cluster"]["previous_key"] = tables["cluster"]["key"].clone();
        tables["cluster"]["key"] = key.as_str().into();
    })?;
    change(&mut session, &|tables| _ = tables["cluster"].as_object_mut().map(|keys| keys.remove("previous_key")))?;
    Ok("The cluster has a new secret, and refuses the old one.".into())
}

/// Carries out one change of the file. Only the first plan with a step needs the operator's consent.
fn change(session: &mut Session, edit: &dyn Fn(&mut Value)) -> Result<(), Stop> {
    session.source.edit(edit);
    session.converge(Wishes::default());
    if session.plan.steps.is_empty() {
        return session.review();
    }
    session.carry_out()?;
    session.again()
}
