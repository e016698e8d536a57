//! Estimates the scaling exponent k in `cost = c · size^k`. A fixed cost flattens a fit over the whole curve
//! and can hide a steep end, so also fit the last step separately.

/// Slope of the least-squares line through `(size, cost)` points on a log-log scale. NaN with fewer than two
/// distinct sizes.
pub fn exponent(points: &[(f64, f64)]) -> f64 {
    let logarithms = || points.iter().map(|(size, cost)| (size.ln(), cost.ln()));
    let mean = logarithms().map(|(x, _)| x).sum::<f64>() / points.len() as f64;
    let covariance: f64 = logarithms().map(|(x, y)| (x - mean) * y).sum();
    let variance: f64 = logarithms().map(|(x, _)| (x - mean).powi(2)).sum();
    covariance / variance
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_power_law_gives_its_exponent() {
        for expected in [-0.5, 0.0, 1.0, 2.0] {
            let points = [1.0, 4.0, 100.0_f64].map(|size| (size, 7.0 * size.powf(expected)));
            assert!((exponent(&points) - expected).abs() < 1e-9, "{expected}");
        }
    }
}
