//! `channel`: how people and programs are told what has happened.

use std::collections::BTreeSet;
use std::io::Write as _;

use quorate_api::page::Page;
use quorate_api::view::{Channel, ChannelView};
use quorate_model::AlertKind;

use super::connect::{self, now_ms};
use super::exit::Exit;
use super::output::{BOLD, Cell, Item, OutputArgs, PLAIN, print_id, print_list, print_one};
use super::rows::age;
use super::setting::{self, RmArgs};
use super::{Global, say, stdout};

/// What can be done about channels.
#[derive(Clone, Debug, clap::Subcommand)]
pub(super) enum ChannelVerb {
    /// Make a channel, or another of it
    Set(SetArgs),
    /// Print a channel, and how it is doing
    Get(GetArgs),
    /// List the channels, and how they are doing
    Ls(OutputArgs),
    /// Delete channels; what they had yet to tell is not told
    Rm(RmArgs),
    /// Tell something on a channel now, and say how that went
    Test(TestArgs),
}

/// What `quorate channel set` is told.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct SetArgs {
    /// What workflows call it, as in `to: ops`
    name: String,
    /// webhook, slack, dingtalk, wecom, feishu, telegram, pagerduty, alertmanager, email, script
    /// or log
    kind: String,
    /// What that takes, as url='${{ secrets.SLACK_URL }}'; what is missing is said
    #[arg(value_name = "NAME=VALUE", value_parser = super::key_value)]
    options: Vec<(String, String)>,
    /// What it is told of the cluster, and of workflows without `alerts` [default: all trouble]
    #[arg(long, value_name = "EVENT", value_delimiter = ',', value_parser = event)]
    when: Option<Vec<AlertKind>>,
    /// From one message to the next at least; what happens meanwhile is told together
    /// [default: 1m]
    #[arg(long, value_name = "SPAN")]
    every: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// What `quorate channel get` is told.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct GetArgs {
    /// Which
    name: String,
    #[command(flatten)]
    output: OutputArgs,
}

/// What `quorate channel test` is told.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct TestArgs {
    /// Which
    name: String,
}

fn event(text: &str) -> Result<AlertKind, String> {
    let found = AlertKind::ALL.into_iter().find(|kind| kind.text() == text);
    found.ok_or_else(|| format!("say {}", AlertKind::ALL.map(AlertKind::text).join(", ")))
}

/// Does what a verb says.
///
/// # Errors
///
/// If there is no such channel, it cannot be as it is said to be, or does not take a test.
pub(super) async fn channel(global: &Global, verb: ChannelVerb) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?;
    let mut out = stdout();
    match verb {
        ChannelVerb::Set(SetArgs { name, kind, options, when, every, output }) => {
            let when = when.map(|when| when.into_iter().collect::<BTreeSet<_>>());
            let options = options.into_iter().collect();
            let set = client.put_channel(&name, &kind, &options, when.as_ref(), every.as_deref());
            print_id(&mut out, &output, "channel", &name, &set.await?)?;
            say(format_args!("try it out: quorate channel test {name}"));
        }
        ChannelVerb::Get(GetArgs { name, output }) => {
            let found = client.channel(&name).await?;
            if !output.is_for_people() {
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
            say(format_args!("{name} has taken it"));
        }
    }
    out.flush()?;
    Ok(Exit::Done)
}

fn print(out: &mut dyn std::io::Write, found: &ChannelView) -> std::io::Result<()> {
    let ChannelView { channel, pending, sent, failed, last_sent_at, trouble, .. } = found;
    let last_sent_at = last_sent_at.map(super::local_time::show);
    let Channel { kind, options, when, every, .. } = &channel.content;
    let mut field = |name: &str, value: String| writeln!(out, "{BOLD}{name:<10}{PLAIN}{value}");
    field("Channel", format!("{} v{}", channel.name, channel.version))?;
    field("Kind", kind.to_string())?;
    for (name, value) in options {
        field("Option", format!("{name}={value}"))?;
    }
    field("Told of", events(when))?;
    field("Every", every.clone())?;
    field("To tell", pending.to_string())?;
    let last = last_sent_at.map(|at| format!(", the last at {at}")).unwrap_or_default();
    field("Sent", format!("{sent}{last}"))?;
    field("Failed", failed.to_string())?;
    trouble.as_ref().map_or(Ok(()), |trouble| field("Trouble", trouble.clone()))
}

fn events(when: &BTreeSet<AlertKind>) -> String {
    when.iter().map(|kind| kind.text()).collect::<Vec<_>>().join(",")
}

impl Item for ChannelView {
    const KIND: &'static str = "channel";
    const HEADINGS: &'static [&'static str] =
        &["CHANNEL", "KIND", "STATE", "TO TELL", "SENT", "LAST SENT", "TROUBLE", "TOLD OF"];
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
