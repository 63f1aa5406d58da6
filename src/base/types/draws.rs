//! A cheap and repeatable sequence of pseudo-random numbers, for sampling.

/// A linear congruential generator with Knuth's constants. Only the high bits of a number are
/// evenly distributed, so compare it with a threshold instead of taking a remainder.
#[derive(Clone, Copy, Debug)]
pub struct Draws(u64);

impl Draws {
    /// Creates the sequence of a seed.
    pub const fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    /// Returns the next number.
    #[inline]
    pub const fn draw(&mut self) -> u64 {
        let product = self.0.wrapping_mul(6_364_136_223_846_793_005);
        self.0 = product.wrapping_add(1_442_695_040_888_963_407);
        self.0
    }
}
