//! The filters that order or group items by a key: `sort`, `dictsort`, `min`, `max`, `unique` and
//! `groupby`.
//!
//! The engine's filter runs on rows that hold the converted keys and the position of their item, so
//! the items themselves stay as they are.

use std::collections::BTreeMap;
use std::sync::Arc;

use minijinja::value::{Enumerator, Kwargs, Object, ObjectRepr, Tuple, Value as Item, ValueKind};
use minijinja::{Error, State};

use crate::reading::is_sequence;
use crate::sandbox;

type Keywords = BTreeMap<String, Item>;

/// Separates the positional arguments of a call from its keyword arguments.
pub(super) fn split(arguments: &[Item]) -> (&[Item], Keywords) {
    match arguments.split_last() {
        Some((last, positional)) if last.is_kwargs() => {
            let pairs = last.as_object().and_then(|it| it.try_iter_pairs()).into_iter().flatten();
            (positional, pairs.map(|(name, value)| (name.to_string(), value)).collect())
        }
        Some(_) | None => (arguments, Keywords::new()),
    }
}

fn joined(positional: &[Item], keywords: Keywords) -> Vec<Item> {
    let keywords = (!keywords.is_empty()).then(|| keywords.into_iter().collect::<Kwargs>().into());
    positional.iter().cloned().chain(keywords).collect()
}

/// Follows a path such as `address.city`, as the engine's `attribute` does.
pub(super) fn field(item: Item, path: Option<&str>) -> Item {
    path.into_iter().flat_map(|path| path.split('.')).fold(item, |item, step| {
        let found =
            step.parse().map_or_else(|_| item.get_attr(step), |at| item.get_item_by_index(at));
        found.unwrap_or_default()
    })
}

/// Converts the keys of one column, given by its position.
type ReadKeys<'r> = &'r dyn Fn(&mut State<'_, '_>, usize, Vec<Item>) -> Result<Vec<Item>, Error>;

/// Runs the engine's filter on the keys as `read` gives them.
pub(super) fn with_keys(
    state: &mut State<'_, '_>,
    name: &str,
    all: &[Item],
    read: ReadKeys<'_>,
) -> Result<Item, Error> {
    let (positional, mut keywords) = split(all);
    let Some(Keyed { items, paths }) = Keyed::of(name, positional, &mut keywords) else {
        return state.apply_filter(name, all);
    };
    sandbox::visit(state, paths.len().saturating_mul(items.len()))?;
    let default = keywords.remove("default");
    let key = |item: &Item, path: &Option<String>| {
        let key = field(item.clone(), path.as_deref());
        default.clone().filter(|_| key.is_undefined()).unwrap_or(key)
    };
    let mut columns = Vec::new();
    for (at, path) in paths.iter().enumerate() {
        columns.push(read(state, at, items.iter().map(|item| key(item, path)).collect())?);
    }
    let columns: Vec<&[Item]> = columns.iter().map(Vec::as_slice).collect();
    let groups = positions(state, name, &columns, keywords)?;
    Ok(arranged(name, &items, &groups, |item| key(item, &paths[0])))
}

/// Builds the result of a filter from the positions of its items.
fn arranged(
    name: &str,
    items: &[Item],
    groups: &[Vec<usize>],
    key: impl Fn(&Item) -> Item,
) -> Item {
    let item = |at: &usize| items[*at].clone();
    let group = |members: &Vec<usize>| {
        let grouper = key(&items[members[0]]);
        Item::from_object(Group { grouper, list: members.iter().map(item).collect() })
    };
    match name {
        "groupby" => groups.iter().map(group).collect(),
        "min" | "max" => groups.iter().flatten().map(item).next().unwrap_or_default(),
        _ => groups.iter().flatten().map(item).collect(),
    }
}

/// The items of a call, and the path of each key. A key without a path is the item itself.
struct Keyed {
    items: Vec<Item>,
    paths: Vec<Option<String>>,
}

impl Keyed {
    /// Takes the keywords that select the keys. Returns `None` for a call without typed keys.
    fn of(name: &str, positional: &[Item], keywords: &mut Keywords) -> Option<Self> {
        let (input, attribute) = match positional {
            [input] => (input, keywords.remove("attribute")),
            [input, attribute] if name == "groupby" => (input, Some(attribute.clone())),
            _ => return None,
        };
        let is_map = input.kind() == ValueKind::Map;
        if name == "dictsort" {
            let pairs = input.as_object().filter(|_| is_map && attribute.is_none())?;
            let items = pairs.try_iter_pairs()?.map(|pair| Tuple::from(<[Item; 2]>::from(pair)));
            let by_value = keywords.remove("by").is_some_and(|by| by.as_str() == Some("value"));
            let path = Some(usize::from(by_value).to_string());
            return Some(Self { items: items.map(Item::from).collect(), paths: vec![path] });
        }
        let paths = match attribute.as_ref().filter(|it| !it.is_none()).map(Item::as_str) {
            Some(Some(paths)) if name == "sort" => {
                let paths = paths.split(',').map(str::trim).filter(|path| !path.is_empty());
                paths.map(|path| Some(path.to_owned())).collect()
            }
            Some(Some(path)) => vec![Some(path.to_owned())],
            None if name != "groupby" => vec![None],
            Some(None) | None => return None,
        };
        let items = input.try_iter().ok().filter(|_| is_map || is_sequence(input))?;
        Some(Self { items: items.collect(), paths })
    }
}

/// Runs the engine's filter on the keys. Returns the positions of the items in its result, by group.
fn positions(
    state: &mut State<'_, '_>,
    name: &str,
    columns: &[&[Item]],
    mut keywords: Keywords,
) -> Result<Vec<Vec<usize>>, Error> {
    let row = |at: usize| columns.iter().map(|keys| keys[at].clone()).chain([at.into()]).collect();
    let rows: Vec<Item> = (0..columns.first().map_or(0, |keys| keys.len())).map(row).collect();
    let paths: Vec<String> = (0..columns.len()).map(|at| at.to_string()).collect();
    keywords.insert("attribute".to_owned(), paths.join(",").into());
    let filter = if name == "dictsort" { "sort" } else { name };
    let result = state.apply_filter(filter, &joined(&[rows.into()], keywords))?;
    let position = |row: Item| row.get_item_by_index(columns.len()).ok()?.as_usize();
    let all = |rows: Item| Ok(rows.try_iter()?.filter_map(position).collect());
    match name {
        "groupby" => result.try_iter()?.map(|group| all(group.get_attr("list")?)).collect(),
        "min" | "max" => Ok(vec![position(result).into_iter().collect()]),
        _ => Ok(vec![all(result)?]),
    }
}

/// A pair from `groupby`, whose items also have names.
#[derive(Debug)]
struct Group {
    grouper: Item,
    list: Item,
}

impl Object for Group {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Seq
    }

    fn get_value(self: &Arc<Self>, key: &Item) -> Option<Item> {
        match (key.as_str(), key.as_usize()) {
            (Some("grouper"), _) | (_, Some(0)) => Some(self.grouper.clone()),
            (Some("list"), _) | (_, Some(1)) => Some(self.list.clone()),
            _ => None,
        }
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Seq(2)
    }
}
