//! `channel`: manages notification channels.

use std::collections::BTreeSet;
use std::io::Write as _;

use quorate_model::AlertKind;
use quorate_wire::page::Page;
use quorate_wire::view::{Channel, ChannelView};

use super::setting::{self, RmArgs};
use crate::render::local_time;
use crate::render::output::{Cell, Item, OutputArgs, print_field, print_id, print_list, print_one};
use crate::render::rows::age;
use crate::render::stdio::{eprint_line, stdout};
use crate::session::connect::{self, now_ms};
use crate::session::exit::Exit;
use crate::session::namespace;
use crate::session::options::{Global, key_value};

/// Subcommands of `quorate channel`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum ChannelVerb {
    /// Create or replace a channel
    Set(SetArgs),
    /// Show a channel and its delivery status
    Get(GetArgs),
    /// List channels and their delivery status
    Ls(OutputArgs),
    /// Delete channels and discard their pending alerts
    Rm(RmArgs),
    /// Send a test notification and report the result
    Test(TestArgs),
}

/// Arguments of `quorate channel set`.
#[derive(Clone, Debug, clap::Args)]
pub struct SetArgs {
    /// Channel name that workflows refer to, as in `to: ops`
    name: String,
    /// Channel kind: webhook, slack, dingtalk, wecom, feishu, telegram, pagerduty, alertmanager,
    /// email, script or log
    kind: String,
    /// Options for this kind, such as url='${{ secrets.SLACK_URL }}'; omit them to see which are
    /// required
    #[arg(value_name = "NAME=VALUE", value_parser = key_value)]
    options: Vec<(String, String)>,
    /// Events to send for the cluster and for workflows without `alerts` [default: all problems]
    #[arg(long, value_name = "EVENT", value_delimiter = ',', value_parser = event)]
    when: Option<Vec<AlertKind>>,
    /// Minimum interval between messages; alerts raised in between are batched [default: 1m]
    #[arg(long, value_name = "DURATION")]
    every: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate channel get`.
#[derive(Clone, Debug, clap::Args)]
pub struct GetArgs {
    /// Channel name
    name: String,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate channel test`.
#[derive(Clone, Debug, clap::Args)]
pub struct TestArgs {
    /// Channel name
    name: String,
}

fn event(text: &str) -> Result<AlertKind, String> {
    let found = AlertKind::subscribable().find(|kind| kind.text() == text);
    found.ok_or_else(|| {
        format!(
            "expected one of {}",
            Vec::from_iter(AlertKind::subscribable().map(AlertKind::text)).join(", ")
        )
    })
}

/// Runs a `channel` subcommand.
///
/// # Errors
///
/// Fails if the channel does not exist, its settings are invalid, or the test delivery fails.
pub(crate) async fn channel(global: &Global, verb: ChannelVerb) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?;
    let mut out = stdout();
    match verb {
        ChannelVerb::Set(SetArgs { name, kind, options, when, every, output }) => {
            let when = when.map(|when| when.into_iter().collect::<BTreeSet<_>>());
            let options = options.into_iter().collect();
            let set = client.put_channel(&name, &kind, &options, when.as_ref(), every.as_deref());
            print_id(&mut out, &output, "channel", &name, &set.await?)?;
            let name = namespace::qualified(&client, &name);
            eprint_line(format_args!("to test it, run: quorate channel test {name}"));
        }
        ChannelVerb::Get(GetArgs { name, output }) => {
            let found = client.channel(&name).await?;
            if !output.is_human_readable() {
                print_one(&mut out, &output, &found, now_ms())?;
            } else {
                print(&mut out, &found)?;
            }
        }
        ChannelVerb::Ls(output) => {
            let page = Page::whole(client.channels().await?);
            print_list(&mut out, &output, &page.items, &page, now_ms())?;
        }
        ChannelVerb::Rm(args) => return setting::rm::<Channel>(&client, &args).await,
        ChannelVerb::Test(TestArgs { name }) => {
            client.test_channel(&name).await?;
            eprint_line(format_args!("sent a test notification to channel {name}"));
        }
    }
    out.flush()?;
    Ok(Exit::Done)
}

fn print(out: &mut dyn std::io::Write, found: &ChannelView) -> std::io::Result<()> {
    let ChannelView { channel, pending, sent, failed, last_sent_at, trouble: problem, .. } = found;
    let last_sent_at = last_sent_at.map(local_time::show);
    let Channel { kind, options, when, every, .. } = &channel.content;
    let mut field = |name: &str, value: String| print_field(out, 10, name, &value);
    field("Channel", format!("{} v{}", channel.name, channel.version))?;
    field("Kind", kind.to_string())?;
    for (name, value) in options {
        field("Option", format!("{name}={value}"))?;
    }
    field("Events", events(when))?;
    field("Interval", every.clone())?;
    field("Pending", pending.to_string())?;
    let last = last_sent_at.map(|at| format!(", most recently at {at}")).unwrap_or_default();
    field("Sent", format!("{sent}{last}"))?;
    field("Failed", failed.to_string())?;
    if let Some((at, reason)) =
        found.dropped_at.map(local_time::show).zip(found.drop_reason.as_ref())
    {
        field("Dropped", format!("{}, most recently at {at}: {reason}", found.dropped))?;
    }
    problem.as_ref().map_or(Ok(()), |problem| field("Error", problem.clone()))
}

fn events(when: &BTreeSet<AlertKind>) -> String {
    when.iter().map(|kind| kind.text()).collect::<Vec<_>>().join(",")
}

impl Item for ChannelView {
    const KIND: &'static str = "channel";
    const HEADINGS: &'static [&'static str] =
        &["CHANNEL", "KIND", "STATE", "PENDING", "SENT", "LAST SENT", "ERROR", "EVENTS"];
    const WIDE: usize = 1;

    fn id(&self) -> String {
        self.channel.name.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        let state = match (&self.trouble, self.sent) {
            (Some(_), _) => "bad",
            (None, 0) => "unused",
            (None, _) => "good",
        };
        vec![
            self.id().into(),
            self.channel.content.kind.to_string().into(),
            Cell::state(state),
            self.pending.to_string().into(),
            self.sent.to_string().into(),
            self.last_sent_at.map_or_else(|| "".into(), |at| age(at, now_ms)),
            self.trouble.clone().unwrap_or_default().into(),
            events(&self.channel.content.when).into(),
        ]
    }
}
