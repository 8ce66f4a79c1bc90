//! Contenders that take turns.
//!
//! ```text
//! round 0   B A C
//! round 1   A C B
//! ```
//!
//! A virtual machine's speed changes from one second to the next. So a figure is a median over the rounds, and a ratio
//! is the median of the ratios within each round.

use rand::seq::SliceRandom;

/// Measures each contender once in each round, in a new random order. `measure` also gets the number of the round.
/// Returns each contender's results.
pub fn interleave<C, T>(
    rounds: usize,
    contenders: &[C],
    mut measure: impl FnMut(&C, usize) -> T,
) -> Vec<Vec<T>> {
    let mut results = Vec::from_iter(contenders.iter().map(|_| Vec::new()));
    let mut order = Vec::from_iter(0..contenders.len());
    for round in 0..rounds {
        order.shuffle(&mut rand::rng());
        for &index in &order {
            results[index].push(measure(&contenders[index], round));
        }
    }
    results
}

/// The quantile `share` of the values, or NaN if there are none.
pub fn quantile(values: impl IntoIterator<Item = f64>, share: f64) -> f64 {
    let mut values = Vec::from_iter(values);
    values.sort_unstable_by(f64::total_cmp);
    let index = (values.len() as f64 - 1.0) * share;
    values
        .get(index.round() as usize)
        .map_or(f64::NAN, |value| *value)
}

pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    quantile(values, 0.5)
}

/// The median of the ratios within each round.
pub fn ratio(own: &[f64], other: &[f64]) -> f64 {
    median(own.iter().zip(other).map(|(own, other)| own / other))
}
