//! Compares measurements with their limits.

/// The limit for the resident memory of an agent in a cluster of five VMs.
pub const RESIDENT_KIB_MAX: u64 = 7168;

/// The table, printed row by row.
#[derive(Default)]
pub struct Rows {
    begun: bool,
    pub missed: u32,
}

impl Rows {
    /// Compares a value with its budget.
    pub fn at_most(&mut self, what: &str, value: f64, budget: f64) {
        if !std::mem::replace(&mut self.begun, true) {
            println!("{:<48}{:>10}{:>10}  verdict", "", "value", "budget");
        }
        let held = value <= budget;
        self.missed += u32::from(!held);
        println!("{what:<48}{value:>10.2}{budget:>10.2}  {}", if held { "ok" } else { "EXCEEDED" });
    }
}

/// The middle value, or the mean of the two middle values.
pub fn median(values: &[u128]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_unstable();
    let middle = sorted.len() / 2;
    if sorted.is_empty() {
        return f64::NAN;
    }
    if sorted.len() % 2 == 1 { sorted[middle] as f64 } else { (sorted[middle - 1] + sorted[middle]) as f64 / 2.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_the_middle_value() {
        assert_eq!(median(&[5, 1, 3]), 3.0);
        assert_eq!(median(&[4, 1, 2, 9]), 3.0);
    }
}
