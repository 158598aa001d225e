//! Random commands for alerts, tokens and the audit trail.

use quorate_model::command::{
    BeginExternalOp, CompleteExternalOp, CreateToken, DropMessage, NoteTokenUse, RaiseAlert,
    RecordAudit, RecordDelivery, RevokeToken, UpgradeCluster,
};
use quorate_model::format::Since;
use quorate_model::{
    AlertKind, AuditAction, Command, MessageId, Reply, Role, State, TokenDigest, UnixMs,
};

use super::RandomCommands;
use crate::notation;

impl RandomCommands {
    /// Raises an alert, or records the delivery of an outgoing or arbitrary message.
    pub(super) fn alert_command(&mut self, state: &State) -> Command {
        if self.rng.percent(20) {
            let (kind, detail) = (*self.rng.pick(&AlertKind::ALL), "\u{e4}".repeat(400));
            return Command::RaiseAlert(RaiseAlert {
                about: Default::default(),
                kind,
                node: self.rng.below(3),
                detail,
                namespace: Default::default(),
            });
        }
        let in_flight = state.outgoing().next().map(|(name, message)| (name.clone(), message.id));
        let (channel, message) = in_flight.unwrap_or_else(|| (self.workflow(), MessageId(2)));
        // Open problems and dropped messages need format 2.
        if self.rng.percent(30) {
            if let Some(to) = state.cluster_version().and_newer().nth(1) {
                return Command::UpgradeCluster(UpgradeCluster { to, release_hold: false });
            }
            return Command::DropMessage(DropMessage { channel, message, reason: String::new() });
        }
        let failure = self.rng.percent(50).then(String::new);
        Command::RecordDelivery(RecordDelivery { channel, message, failure })
    }

    /// Returns a token or audit command.
    pub(super) fn token_command(&mut self) -> Command {
        let name = notation::name(["ann", "bob"][self.rng.index(2)]);
        match self.rng.below(5) {
            0 => Command::RevokeToken(RevokeToken { name }),
            1 => Command::NoteTokenUse(NoteTokenUse { name }),
            2 => self.audit_command(),
            _ => {
                let digest = TokenDigest([u8::from(self.rng.percent(50)); 32]);
                let role = *self.rng.pick(&Role::ALL);
                let workflows = self.rng.percent(30).then(|| "w*".parse().expect("a pattern"));
                let expires_at = self.rng.percent(50).then(|| UnixMs(self.now + 500));
                let workflows = workflows.into_iter().collect();
                Command::CreateToken(CreateToken {
                    views_all: Default::default(),
                    creator: Default::default(),
                    terms: Default::default(),
                    name,
                    digest,
                    role,
                    workflows,
                    expires_at,
                    readable: Since::default(),
                    namespaces: Since::default(),
                })
            }
        }
    }

    /// Appends an audit record, or begins or completes an operation outside the log.
    pub(super) fn audit_command(&mut self) -> Command {
        let (gist, claim) = (AuditAction::new("remove", "node", &2), self.rng.below(2));
        match self.rng.below(3) {
            0 => Command::NoteDeed(RecordAudit { gist }),
            1 => Command::BeginDeed(BeginExternalOp { gist, claim }),
            _ => {
                let key = "k".repeat(self.rng.index(8));
                let answer = self.rng.percent(50).then_some(Ok(Reply::Minted { id: 1 }));
                Command::EndDeed(CompleteExternalOp { key, claim, answer })
            }
        }
    }
}
