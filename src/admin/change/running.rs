//! The configuration of the running agent, for a comparison with a file.

use toml_edit::DocumentMut;

use crate::admin::text::file::hex;
use crate::api::reply::KeyIds;
use crate::api::{Client, Exit, Failure};
use crate::base::Key;
use crate::config::Cluster;
use crate::config::console::{ITERATIONS, Password, SALT_BYTES};
use crate::config::schema::text;
use crate::ui::input::query::SocketQuery;

/// Asks the agent. It names its keys only by their ids, so each is taken from `next` if that has it, and is otherwise
/// replaced by one that differs. A password is assumed to be unchanged.
///
/// Fails with `Exit::Config` if this version cannot read the agent's configuration.
pub fn fetch(agent: Client<'_>, next: Option<&Cluster>) -> Result<Box<Cluster>, Failure> {
    let reply = agent.query::<KeyIds>(SocketQuery::ConfigRunning)?;
    let unreadable = |why: String| (Exit::Config, format!("the agent's configuration: {why}"));
    let mut document = reply.text.parse::<DocumentMut>().map_err(|error| unreadable(error.message().into()))?;
    let ids = reply.into_value()?;
    let keys_of =
        |next: &Cluster| [Some(next.key), next.previous_key, next.qdisk.as_ref().map(|qdisk| qdisk.signing_key)];
    let known = next.map(keys_of).unwrap_or_default();
    let key = |id: u32| {
        let key = known.into_iter().flatten().find(|key| Key::new(key).id() == id);
        key.map_or(format!("{id:08x}").repeat(8), |key| hex(&key))
    };
    let any = Password { iterations: *ITERATIONS.start(), salt: [0; SALT_BYTES], hash: [1; 32] };
    let password = next.and_then(|next| next.console.login.as_ref()).map_or(&any, |login| &login.password);
    for (table, name, secret) in [
        ("cluster", "key", Some(key(ids.key))),
        ("cluster", "previous_key", ids.previous_key.map(key)),
        ("qdisk", "signing_key", ids.signing_key.map(key)),
        ("console", "password", Some(password.to_string())),
    ] {
        let table = document.get_mut(table).and_then(|table| table.as_table_mut());
        if let Some((hidden, secret)) = table.and_then(|table| table.get_mut(name)).zip(secret) {
            *hidden = secret.into();
        }
    }
    text::cluster(&document.to_string()).map(Box::new).map_err(|error| unreadable(error.to_string()))
}
