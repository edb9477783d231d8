//! The reference entries of the mathematical functions.

use super::{Category, function};

pub(super) const MATH: Category = Category {
    title: "Mathematical functions",
    input: None,
    functions: &[
        function("ABS(x)", "Returns the absolute value.").example("ABS(-7)", "7"),
        function("ACOS(x) → DOUBLE", "Returns the arc cosine, in radians.").example("ACOS(1)", "0.0"),
        function("ASIN(x) → DOUBLE", "Returns the arc sine, in radians.").example("ROUND(ASIN(1), 4)", "1.5708"),
        function("ATAN(x) → DOUBLE", "Returns the arc tangent, in radians.").example("ROUND(ATAN(1), 4)", "0.7854"),
        function("ATAN2(y, x) → DOUBLE", "Returns the angle of the point (`x`, `y`), in radians.")
            .example("ROUND(ATAN2(1, 0), 4)", "1.5708"),
        function("CEIL(x [TO unit])", "Rounds a number up to an integer, or a time up to a unit such as `HOUR`.")
            .aliases(&["CEILING"])
            .example("CEIL(2.1)", "3"),
        function("COS(x) → DOUBLE", "Returns the cosine of an angle in radians.").example("COS(0)", "1.0"),
        function("COSH(x) → DOUBLE", "Returns the hyperbolic cosine.").example("ROUND(COSH(1), 4)", "1.5431"),
        function("COT(x) → DOUBLE", "Returns the cotangent of an angle in radians.")
            .example("ROUND(COT(1), 4)", "0.6421"),
        function("DEGREES(x) → DOUBLE", "Converts radians to degrees.").example("DEGREES(PI())", "180.0"),
        function("E() → DOUBLE", "Returns the base of the natural logarithm.").example("E()", "2.718281828459045"),
        function("EXP(x) → DOUBLE", "Returns e raised to the power `x`.").example("ROUND(EXP(2), 4)", "7.3891"),
        function("FLOOR(x [TO unit])", "Rounds a number down to an integer, or a time down to a unit such as `HOUR`.")
            .example("FLOOR(-2.1)", "-3"),
        function("LN(x) → DOUBLE", "Returns the natural logarithm.").example("ROUND(LN(2), 4)", "0.6931"),
        function("LOG([base,] x) → DOUBLE", "Returns the logarithm to a base, by default e.")
            .example("LOG(2, 4)", "2.0"),
        function("LOG10(x) → DOUBLE", "Returns the logarithm to base 10.").example("LOG10(100)", "2.0"),
        function("LOG2(x) → DOUBLE", "Returns the logarithm to base 2.").example("LOG2(8)", "3.0"),
        function("MOD(a, b)", "Returns the remainder of `a` divided by `b`, which has the sign of `a`.")
            .example("MOD(-17, 5)", "-2"),
        function("PI() → DOUBLE", "Returns π.").example("PI()", "3.141592653589793"),
        function("POWER(x, y) → DOUBLE", "Returns `x` raised to the power `y`.")
            .aliases(&["POW"])
            .example("POWER(2, 10)", "1024.0"),
        function("RADIANS(x) → DOUBLE", "Converts degrees to radians.").example("RADIANS(180)", "3.141592653589793"),
        function("RAND([seed]) → DOUBLE", "Returns a random number that is at least 0 and less than 1.")
            .example("RAND() < 1", "TRUE"),
        function(
            "RAND_INTEGER([seed,] bound) → INT",
            "Returns a random integer that is at least 0 and less than `bound`.",
        )
        .example("RAND_INTEGER(6) BETWEEN 0 AND 5", "TRUE"),
        function(
            "ROUND(x [, places])",
            "Rounds to a number of decimal places, by default 0. Halves are rounded away from zero.",
        )
        .example("ROUND(2.345, 2)", "2.35"),
        function("SIGN(x)", "Returns -1, 0 or 1 for a negative number, zero or a positive number.")
            .example("SIGN(-7)", "-1"),
        function("SIN(x) → DOUBLE", "Returns the sine of an angle in radians.").example("SIN(PI() / 2)", "1.0"),
        function("SINH(x) → DOUBLE", "Returns the hyperbolic sine.").example("ROUND(SINH(1), 4)", "1.1752"),
        function("SQRT(x) → DOUBLE", "Returns the square root.").example("SQRT(16)", "4.0"),
        function("TAN(x) → DOUBLE", "Returns the tangent of an angle in radians.")
            .example("ROUND(TAN(1), 4)", "1.5574"),
        function("TANH(x) → DOUBLE", "Returns the hyperbolic tangent.").example("ROUND(TANH(1), 4)", "0.7616"),
        function("TRUNCATE(x [, places])", "Rounds toward zero to a number of decimal places, by default 0.")
            .example("TRUNCATE(2.349, 2)", "2.34"),
        function("UUID() → STRING", "Returns a random (version 4) UUID.").example("CHAR_LENGTH(UUID())", "36"),
    ],
};
