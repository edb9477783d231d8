//! The integer arithmetic of unscaled decimals, in 128 and in 256 bits.

use arrow::datatypes::i256;

/// All powers of ten that fit in 128 bits.
const POWERS_OF_TEN: [i128; 39] = {
    let mut powers = [1; 39];
    let mut exponent = 1;
    while exponent < powers.len() {
        powers[exponent] = 10 * powers[exponent - 1];
        exponent += 1;
    }
    powers
};

/// An integer whose operations return `None` after an overflow or a division by zero.
pub(super) trait Digits: Copy {
    fn power_of_ten(exponent: u32) -> Option<Self>;
    fn add(self, other: Self) -> Option<Self>;
    fn subtract(self, other: Self) -> Option<Self>;
    fn multiply(self, other: Self) -> Option<Self>;
    /// Returns the quotient, rounded half up.
    fn divide(self, divisor: Self) -> Option<Self>;
    fn remainder(self, divisor: Self) -> Option<Self>;

    #[inline]
    fn scale_up(self, exponent: u32) -> Option<Self> {
        if exponent == 0 { Some(self) } else { self.multiply(Self::power_of_ten(exponent)?) }
    }
}

/// The processor multiplies and divides operands of 64 bits itself, whereas wider ones need a function.
impl Digits for i128 {
    #[inline]
    fn power_of_ten(exponent: u32) -> Option<Self> {
        POWERS_OF_TEN.get(exponent as usize).copied()
    }

    #[inline]
    fn add(self, other: Self) -> Option<Self> {
        self.checked_add(other)
    }

    #[inline]
    fn subtract(self, other: Self) -> Option<Self> {
        self.checked_sub(other)
    }

    #[inline]
    fn multiply(self, other: Self) -> Option<Self> {
        match (i64::try_from(self), i64::try_from(other)) {
            (Ok(one), Ok(other)) => Some(Self::from(one) * Self::from(other)),
            _ => self.checked_mul(other),
        }
    }

    #[inline]
    fn divide(self, divisor: Self) -> Option<Self> {
        let is_negative = (self < 0) != (divisor < 0);
        let divisor = divisor.unsigned_abs();
        let dividend = self.unsigned_abs() + divisor / 2;
        let magnitude = match (u64::try_from(dividend), u64::try_from(divisor)) {
            (Ok(dividend), Ok(divisor)) => dividend.checked_div(divisor)?.into(),
            _ => Self::try_from(dividend.checked_div(divisor)?).ok()?,
        };
        Some(if is_negative { -magnitude } else { magnitude })
    }

    #[inline]
    fn remainder(self, divisor: Self) -> Option<Self> {
        self.checked_rem(divisor)
    }
}

impl Digits for i256 {
    fn power_of_ten(exponent: u32) -> Option<Self> {
        i128::power_of_ten(exponent).map(Self::from_i128).or_else(|| Self::from_i128(10).checked_pow(exponent))
    }

    fn add(self, other: Self) -> Option<Self> {
        self.checked_add(other)
    }

    fn subtract(self, other: Self) -> Option<Self> {
        self.checked_sub(other)
    }

    fn multiply(self, other: Self) -> Option<Self> {
        self.checked_mul(other)
    }

    fn divide(self, divisor: Self) -> Option<Self> {
        let quotient = self.checked_div(divisor)?;
        let twice_remainder = self.checked_rem(divisor)?.checked_abs()?.checked_mul(Self::from_i128(2))?;
        if twice_remainder < divisor.checked_abs()? {
            return Some(quotient);
        }
        quotient.checked_add(if self.is_negative() == divisor.is_negative() { Self::ONE } else { Self::MINUS_ONE })
    }

    fn remainder(self, divisor: Self) -> Option<Self> {
        self.checked_rem(divisor)
    }
}
