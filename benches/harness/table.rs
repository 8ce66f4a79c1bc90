//! Tables in Markdown.

/// Begins a table. Both arguments are titles that are separated by bars. The `figures` are aligned to the right.
pub fn header(labels: &str, figures: &str) {
    let left = "---|".repeat(labels.split('|').count());
    let right = "---:|".repeat(figures.split('|').count());
    println!("\n| {labels} | {figures} |\n|{left}{right}");
}

/// Formats a count with thousands separators.
pub fn count(value: usize) -> String {
    match value {
        0..1_000 => value.to_string(),
        _ => format!("{},{:03}", count(value / 1_000), value % 1_000),
    }
}

/// Formats a measurement with at most three significant digits, or a dash if there is none.
pub fn number(value: f64) -> String {
    match value {
        _ if !value.is_finite() => "–".to_owned(),
        // Noise can make the difference of two measurements negative.
        ..0.005 => "0".to_owned(),
        ..1.0 => format!("{value:.2}"),
        ..10.0 => format!("{value:.1}"),
        _ => {
            let unit = 10_f64.powf(value.log10().floor() - 2.0).max(1.0);
            count(((value / unit).round() * unit) as usize)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_rounded_and_grouped() {
        let values = [f64::NAN, -0.1, 0.444, 3.81, 96.4, 999.6, 12_045.0];
        let expected = ["–", "0", "0.44", "3.8", "96", "1,000", "12,000"];
        assert_eq!(values.map(number), expected);
    }
}
