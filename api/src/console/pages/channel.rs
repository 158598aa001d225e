//! The notification channels page, with each channel's delivery status.

use askama::Template;
use quorate_wire::page::Page;
use quorate_wire::view::ChannelView;

use super::act::Act;
use super::dress::{Drawn, draw};
use super::mark;
use super::visit::Visit;

#[derive(Template)]
#[template(path = "channels.html")]
struct ChannelsPage<'a> {
    visit: &'a Visit,
    channels: Page<ChannelView>,
}

/// `GET /channels`.
pub(super) async fn page(visit: Visit) -> Drawn {
    let channels = visit.get_page("/v1/channels", &[]).await?;
    draw(&ChannelsPage { visit: &visit, channels })
}
