//! W21 and W22: an incremental load against dlt, and a Parquet file against psql.

use std::cell::Cell;
use std::process::Command;
use std::time::Instant;

use quorate_test_support::environment::repository;
use serde_json::{Value, json};

use crate::copy::{CHECKSUM, Postgres, output, watch_memory, with_orders};
use crate::flows::PEERS;
use crate::report::{Figure, Goal, median};
use crate::servers::Servers;
use crate::works::{Result, Scale, run, text};

const TIMES_DLT_MAX: f64 = 1.0 / 3.0;
const TIMES_PSQL_MAX: f64 = 1.25;
const MEMORY_MIB_MAX: f64 = 150.0;

/// dlt loads with `COPY` from CSV, or with ADBC from Parquet. The faster one counts.
const DLT_FORMATS: [&str; 2] = ["csv", "parquet"];

/// Converts `orders.csv` as a pyarrow user would.
const TO_PARQUET: &str = "
import pyarrow as pa
from pyarrow import csv, parquet
types = dict(id=pa.int64(), customer=pa.int32(), amount=pa.decimal128(12, 2),
             placed=pa.timestamp('us', 'UTC'), note=pa.string())
rows = csv.read_csv('orders.csv', convert_options=csv.ConvertOptions(column_types=types))
parquet.write_table(rows, 'orders.parquet')
";

/// Runs a copy, and returns its seconds.
async fn time(servers: &Servers, copy: &Value, peak: &Cell<f64>) -> Result<f64> {
    let (client, source) = (servers.client()?, json!({"tasks": [{"id": "copy", "copy": copy}]}));
    tokio::select! {
        took = run(&client, "load", source.to_string()) => Ok(took?.as_secs_f64()),
        never = watch_memory(servers.folder(), peak) => match never {},
    }
}

/// W21: a first load, and then one of as many rows, of which half are new.
pub(crate) async fn incremental(scale: Scale) -> Result<Vec<Figure>> {
    let Some(programs) = Postgres::programs() else {
        println!("W21 is skipped, because PostgreSQL is not installed; see .ci/install");
        return Ok(Vec::new());
    };
    // ConnectorX needs TCP.
    let [_, _, high, low] = std::process::id().to_be_bytes();
    let (rows, address) =
        (if scale.is_smoke { 20_000 } else { 1_000_000 }, format!("127.21.{high}.{low}"));
    let (postgres, _) = with_orders(programs, rows, &address)?;
    postgres.query("target", "alter table orders add primary key (id)")?;
    let url = format!("postgresql://bench@{address}");
    let from = json!({"connection": format!("{url}/postgres"), "query": "select * from orders", "cursor": "placed", "overlap": "1s"});
    let to = json!({"connection": format!("{url}/target"), "table": "orders", "upsert": ["id"]});
    let change = format!(
        "update orders set amount = amount + 1, placed = placed + interval '30 days' where id % 2 = 0; \
         insert into orders select id + {rows}, customer, amount, placed + interval '30 days', note \
         from orders where id % 2 = 1"
    );
    let (servers, mut figures) = (Servers::start(1, &[]).await?, Vec::new());
    for (what, steps) in
        [("first load", &[][..]), ("incremental load", &[&change, "vacuum analyze"])]
    {
        steps.iter().try_for_each(|sql| postgres.query("postgres", sql).map(drop))?;
        let checksum = postgres.query("postgres", CHECKSUM)?;
        let verify = |schema: &str| {
            let found =
                postgres.query("target", &format!("set search_path = {schema}; {CHECKSUM}"))?;
            postgres.query("target", "vacuum analyze")?;
            postgres.query("target", "checkpoint")?;
            (found == checksum).then_some(()).ok_or_else(|| format!("the rows in {schema} differ"))
        };
        let mut peer: Option<f64> = None;
        for (python, format) in
            DLT_FORMATS.iter().filter_map(|it| Some((std::env::var_os(PEERS)?, it)))
        {
            let mut command = Command::new(python);
            command.arg(repository().join("tests/bench/dlt_peer.py")).args([&url, *format]);
            let took: f64 = output(command.arg(servers.folder()))?.trim().parse().map_err(text)?;
            verify(&format!("by_{format}"))?;
            peer = Some(peer.map_or(took, |best| best.min(took)));
        }
        let took = time(&servers, &json!({"from": from, "to": to}), &Cell::new(0.0)).await?;
        verify("public")?;
        let figure = Figure::new("W21", 1, &format!("{what} of {rows} rows"), took, "s");
        figures.push(figure.against("dlt", peer).aiming(Goal::TimesYardstick(TIMES_DLT_MAX)));
    }
    Ok(figures)
}

/// W22: loads a Parquet file, in rounds that alternate with psql and the same rows as CSV.
pub(crate) async fn parquet(scale: Scale) -> Result<Vec<Figure>> {
    let Some((programs, python)) =
        Postgres::programs().zip(std::env::var_os("QUORATE_TEST_DATA_PYTHON"))
    else {
        println!("W22 is skipped, because PostgreSQL or pyarrow is not installed; see .ci/install");
        return Ok(Vec::new());
    };
    let (rows, rounds) = if scale.is_smoke { (100_000, 1) } else { (5_000_000, 3) };
    let (postgres, checksum) = with_orders(programs, rows, "")?;
    postgres.query("postgres", "\\copy orders to orders.csv csv header")?;
    output(Command::new(python).args(["-c", TO_PARQUET]).current_dir(postgres.home.path()))?;
    let from = json!({"parquet": postgres.home.path().join("orders.parquet")});
    let copy =
        json!({"from": from, "to": {"connection": postgres.url("target"), "table": "orders"}});
    let (servers, peak) = (Servers::start(1, &[]).await?, Cell::new(0.0));
    let (mut by_psql, mut copied) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let begun = Instant::now();
        postgres.query("target", "\\copy orders from orders.csv csv header")?;
        by_psql.push(begun.elapsed().as_secs_f64());
        postgres.verify(&checksum)?;
        copied.push(time(&servers, &copy, &peak).await?);
        postgres.verify(&checksum)?;
    }
    if peak.get() == 0.0 {
        return Err("the task's process was not found".to_owned());
    }
    Ok(vec![
        Figure::new("W22", 1, &format!("load {rows} Parquet rows"), median(&mut copied), "s")
            .against("psql", Some(median(&mut by_psql)))
            .aiming(Goal::TimesYardstick(TIMES_PSQL_MAX)),
        Figure::new("W22", 1, "peak memory of the task", peak.get(), "MiB").within(MEMORY_MIB_MAX),
    ])
}
