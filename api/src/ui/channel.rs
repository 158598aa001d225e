//! The notification channels page, with each channel's delivery status.

use askama::Template;

use super::act::Act;
use super::dress::{Drawn, draw};
use super::mark;
use super::visit::Visit;
use crate::page::Page;
use crate::view::ChannelView;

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
