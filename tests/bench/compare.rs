//! Runs the same work on the binary under test and on the baseline binary, if there is one.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use crate::report::{Figure, median};
use crate::works::Result;

static BINARIES: OnceLock<Vec<PathBuf>> = OnceLock::new();

/// Sets the binaries. Must be called before any measurement.
pub(crate) fn choose(subject: PathBuf, baseline: Option<PathBuf>) {
    BINARIES.get_or_init(|| std::iter::once(subject).chain(baseline).collect());
}

/// The binary under test, followed by the baseline if there is one.
pub(crate) fn binaries() -> &'static [PathBuf] {
    BINARIES.get().expect("the binaries are chosen at the start")
}

/// The binary under test.
pub(crate) fn subject() -> &'static Path {
    &binaries()[0]
}

/// The baseline binary.
pub(crate) fn baseline() -> Option<&'static Path> {
    binaries().get(1).map(PathBuf::as_path)
}

/// The samples of each binary, in the order of [`binaries`], and those of the yardstick.
#[derive(Debug)]
pub(crate) struct Samples {
    pub(crate) sides: Vec<Vec<f64>>,
    yardstick: Vec<f64>,
}

impl Samples {
    pub(crate) fn new() -> Self {
        Self { sides: vec![Vec::new(); binaries().len()], yardstick: Vec::new() }
    }

    /// A figure of the medians.
    pub(crate) fn figure(
        &mut self,
        work: &str,
        nodes: usize,
        measure: &str,
        unit: &'static str,
    ) -> Figure {
        let figure = Figure::new(work, nodes, measure, median(&mut self.sides[0]), unit);
        figure.beside(self.sides.get_mut(1).map(|samples| median(samples)))
    }

    /// The median of the yardstick, if it was measured.
    pub(crate) fn yardstick(&mut self) -> Option<f64> {
        (!self.yardstick.is_empty()).then(|| median(&mut self.yardstick))
    }
}

/// The positions of the binaries in one round. They take turns to go first, so that drift affects
/// both alike.
pub(crate) fn turns(round: usize) -> impl Iterator<Item = usize> {
    let count = binaries().len();
    (0..count).map(move |side| (side + round) % count)
}

/// Measures each binary, by its position, and then the yardstick in every round.
pub(crate) async fn alternate(
    rounds: usize,
    mut measure: impl AsyncFnMut(usize) -> Result<f64>,
    mut yardstick: impl FnMut() -> Result<Option<f64>>,
) -> Result<Samples> {
    let mut samples = Samples::new();
    for round in 0..rounds {
        for side in turns(round) {
            samples.sides[side].push(measure(side).await?);
        }
        samples.yardstick.extend(yardstick()?);
    }
    Ok(samples)
}

/// Runs `work` once for each binary, for work that is too long to alternate.
pub(crate) async fn in_turn(
    work: impl AsyncFn(&'static Path) -> Result<Vec<Figure>>,
) -> Result<Vec<Figure>> {
    let figures = work(subject()).await?;
    let Some(baseline) = baseline() else {
        return Ok(figures);
    };
    let others = work(baseline).await.map_err(|error| format!("with the baseline: {error}"))?;
    Ok(merge(figures, &others))
}

/// Adds to each figure the baseline's value of the same measure.
pub(crate) fn merge(figures: Vec<Figure>, baseline: &[Figure]) -> Vec<Figure> {
    let merge_one = |figure: Figure| {
        let same = baseline.iter().find(|other| other.measure == figure.measure);
        figure.beside(same.map(|other| other.value))
    };
    figures.into_iter().map(merge_one).collect()
}
