//! Selects the CA that verifies a server's HTTPS certificate.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use quorate_client::{Fingerprint, Trust};

use super::connect;
use super::context::Cluster;
use super::exit::{Exit, Failure};
use super::options::Global;
use super::text_file;

/// A CA that the user chose instead of the system's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ca {
    File(PathBuf),
    /// Several fingerprints keep a client working while the cluster key is rotated.
    Fingerprints(Vec<Fingerprint>),
}

impl Ca {
    /// Returns the CA from the flags, the environment or the context, in that order.
    ///
    /// # Errors
    ///
    /// If a fingerprint is invalid, or one source has both a file and a fingerprint.
    pub(crate) fn selected(global: &Global, context: &Cluster) -> anyhow::Result<Option<Self>> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        Self::choose(global, &variable, context)
    }

    fn choose(
        global: &Global,
        variable: &dyn Fn(&str) -> Option<String>,
        context: &Cluster,
    ) -> anyhow::Result<Option<Self>> {
        if let Some(file) = &global.ca_cert {
            return Ok(Some(Self::File(file.clone())));
        }
        if !global.ca_fingerprint.is_empty() {
            return Ok(Some(Self::Fingerprints(global.ca_fingerprint.clone())));
        }
        let names = ["QUORATE_CA_CERT", "QUORATE_CA_FINGERPRINT"];
        if let Some(ca) = Self::parse(names, names.map(variable))? {
            return Ok(Some(ca));
        }
        let saved = [context.ca_cert.clone(), context.ca_fingerprint.clone()];
        Self::parse(["the context's ca_cert", "the context's ca_fingerprint"], saved)
    }

    /// Parses the file and the fingerprints of one source. Errors use `names`.
    fn parse(names: [&str; 2], values: [Option<String>; 2]) -> anyhow::Result<Option<Self>> {
        let usage = |message: String| Failure::new(Exit::Usage, message);
        match values {
            [None, None] => Ok(None),
            [Some(file), None] => Ok(Some(Self::File(file.into()))),
            [None, Some(list)] => match list.split(',').map(str::parse).collect() {
                Ok(fingerprints) => Ok(Some(Self::Fingerprints(fingerprints))),
                Err(error) => Err(usage(format!("invalid {} {list:?}: {error}", names[1])).into()),
            },
            [Some(_), Some(_)] => {
                let [file, fingerprint] = names;
                Err(usage(format!("both {file} and {fingerprint} are set; remove one")).into())
            }
        }
    }

    /// Loads the CA.
    ///
    /// # Errors
    ///
    /// If the file cannot be read or holds no valid certificate.
    pub(crate) fn trust(&self) -> anyhow::Result<Trust> {
        match self {
            Self::File(file) => read(file),
            Self::Fingerprints(all) => Ok(Trust::fingerprints(all.iter().copied())),
        }
    }
}

fn read(file: &Path) -> anyhow::Result<Trust> {
    let trust = Trust::certificates(text_file::read_lossy(file)?.as_bytes());
    trust.with_context(|| format!("cannot use {} as the CA certificate", file.display()))
}

/// Prepares a context for `nodes`. Returns the options that connect to them, and the context to
/// save, without credentials. The CA comes from the flags or the environment. Otherwise the CA of
/// the replaced context `before` is kept, if that context has one of the same addresses.
///
/// # Errors
///
/// If an address or the CA is invalid.
pub(crate) fn pin(
    global: &Global,
    before: &Cluster,
    nodes: Vec<String>,
) -> anyhow::Result<(Global, Cluster)> {
    let hosts: Vec<String> = nodes.iter().map(|node| connect::host_and_port(node)).collect();
    let is_same = before.address.iter().any(|old| hosts.contains(&connect::host_and_port(old)));
    let is_plain = nodes.iter().all(|node| node.starts_with("http://"));
    let mut asked = Global { address: nodes.clone(), context: None, ..global.clone() };
    let mut cluster = Cluster::at(nodes);
    // A new token must not move the user's commands to `default`.
    cluster.namespace = match super::namespace::flag(global)? {
        Some(namespace) => (!namespace.is_default()).then(|| namespace.to_string()),
        None => before.namespace.clone(),
    };
    match Ca::selected(global, if is_same { before } else { &cluster })? {
        Some(Ca::File(file)) if !is_plain => {
            // The context is used from other directories.
            let file = std::path::absolute(file)?;
            cluster.ca_cert = Some(file.to_str().context("the CA's path is not UTF-8")?.to_owned());
            asked.ca_cert = Some(file);
        }
        Some(Ca::Fingerprints(all)) if !is_plain => {
            let texts: Vec<String> = all.iter().map(ToString::to_string).collect();
            cluster.ca_fingerprint = Some(texts.join(","));
            asked.ca_fingerprint = all;
        }
        Some(_) | None => {}
    }
    connect::anonymous(&asked, asked.address.clone())?;
    Ok((asked, cluster))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_override_the_environment_which_overrides_the_context() {
        let pin = Fingerprint::of_key(b"a");
        let context = Cluster { ca_cert: Some("saved.pem".to_owned()), ..Cluster::default() };
        let pinned = |name: &str| name.ends_with("FINGERPRINT").then(|| format!("{pin}, {pin}"));
        let flag = Global { ca_cert: Some("flag.pem".into()), ..Global::default() };
        let none = Global::default();
        let chosen = |global, variable| Ca::choose(global, variable, &context).unwrap().unwrap();
        assert_eq!(chosen(&flag, &pinned), Ca::File("flag.pem".into()));
        assert_eq!(chosen(&none, &pinned), Ca::Fingerprints(vec![pin, pin]));
        assert_eq!(chosen(&none, &|_| None), Ca::File("saved.pem".into()));
        let both = Ca::choose(&none, &|_| Some("x".to_owned()), &context).unwrap_err();
        assert!(both.to_string().contains("remove one"), "{both}");
    }
}
