//! A real SMTP server. `mailbox.py` describes its faults, and the form of a received mail.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::skip::missing;

pub struct Mailbox {
    pub port: u16,
    /// The port of the issuer of OAuth tokens.
    pub issuer: u16,
    folder: TempDir,
    server: Child,
}

impl Mailbox {
    /// `tls` is empty, or the mode, the certificate and the key.
    pub fn start(tls: &[&str]) -> Option<Self> {
        let probe = Command::new("python3").args(["-c", "import aiosmtpd, openpyxl"]).output();
        if !probe.is_ok_and(|probe| probe.status.success()) {
            return missing("aiosmtpd or openpyxl");
        }
        let (folder, mut python) = (TempDir::new().unwrap(), Command::new("python3"));
        python.args(["-c", include_str!("mailbox.py")]).arg(folder.path()).args(tls);
        let mut server = python.stdout(Stdio::piped()).spawn().unwrap();
        let ports = BufReader::new(server.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let (port, issuer) = ports.split_once(' ').unwrap();
        Some(Self { port: port.parse().unwrap(), issuer: issuer.parse().unwrap(), folder, server })
    }

    /// Returns the mails that have this subject.
    pub fn mails(&self, subject: &str) -> Vec<Value> {
        let read = |at| std::fs::read(self.folder.path().join(format!("{at}.json"))).ok();
        let all = (0_u32..).map_while(read).map(|json| serde_json::from_slice(&json).unwrap());
        all.filter(|mail: &Value| mail["headers"]["subject"] == subject).collect()
    }

    /// Returns the only mail with this subject, which must be well formed.
    #[track_caller]
    pub fn mail(&self, subject: &str) -> Value {
        let [mail] = <[Value; 1]>::try_from(self.mails(subject)).unwrap();
        assert_eq!(mail["defects"], Value::Array(Vec::new()));
        mail
    }
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        drop(self.server.kill());
        drop(self.server.wait());
    }
}
