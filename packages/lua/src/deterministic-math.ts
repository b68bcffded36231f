/**
 * Powers and logarithms that are the same on every host. Those of JavaScript differ between engines in the last digit,
 * so these use only the operations that IEEE 754 defines exactly.
 *
 * They compute with pairs of doubles, about 100 bits (Dekker, "A floating-point technique for extending the available
 * precision", 1971), and round once. The C library under Redis rounds about 999 of 1,000 results in the same way.
 */

/** A number represented as `high + low`, where `high` is the nearest double. */
interface Pair {
  readonly high: number;
  readonly low: number;
}

const pairOf = (high: number): Pair => ({ high, low: 0 });

/** Returns `large + small` as a pair. `large` must not be smaller in magnitude than `small`. */
function joined(large: number, small: number): Pair {
  const high = large + small;
  return { high, low: small - (high - large) };
}

function plus(a: Pair, b: Pair): Pair {
  const sum = a.high + b.high;
  const part = sum - a.high;
  return joined(sum, a.high - (sum - part) + (b.high - part) + a.low + b.low);
}

/** Returns the upper 26 bits of a double's significand, as a double. */
function upperPart(value: number): number {
  const shifted = value * 134_217_729;
  return shifted - (shifted - value);
}

function times(a: Pair, b: Pair): Pair {
  const product = a.high * b.high;
  const aUpper = upperPart(a.high);
  const bUpper = upperPart(b.high);
  const aLower = a.high - aUpper;
  const bLower = b.high - bUpper;
  const error = aUpper * bUpper - product + aUpper * bLower + aLower * bUpper + aLower * bLower;
  return joined(product, error + (a.high * b.low + a.low * b.high));
}

function divided(a: Pair, b: Pair): Pair {
  const first = a.high / b.high;
  return joined(first, plus(a, times(b, pairOf(-first))).high / b.high);
}

const one = pairOf(1);
const ln2: Pair = { high: Math.LN2, low: 2.3190468138462996e-17 };

/** The coefficients of a power series, the highest first. */
function seriesOf(terms: number, divisorOf: (term: number) => number): readonly Pair[] {
  return Array.from({ length: terms }, (_, term) => divided(one, pairOf(divisorOf(term)))).reverse();
}

const factorial = (term: number): number => (term === 0 ? 1 : term * factorial(term - 1));
/** e^x, for |x| < 0.35. */
const exponentialSeries = seriesOf(18, factorial);
/** artanh(x) / x as a series in x², for |x| < 0.18. */
const artanhSeries = seriesOf(15, (term) => 2 * term + 1);

function sumOf(series: readonly Pair[], x: Pair): Pair {
  // The other terms could not change the rounded result, and products of such small numbers are very slow.
  if (Math.abs(x.high) < 1e-100) return one;
  let sum = pairOf(0);
  for (const coefficient of series) sum = plus(coefficient, times(sum, x));
  return sum;
}

const bits = new DataView(new ArrayBuffer(8));

/** Returns `2 ** exponent`, for exponents from -1022 to 1023. */
function twoTo(exponent: number): number {
  bits.setUint32(0, (exponent + 1023) << 20);
  bits.setUint32(4, 0);
  return bits.getFloat64(0);
}

/** Fraction in [0.5, 1) and exponent, so that `value = fraction * 2 ** exponent`. */
export function splitNumber(value: number): readonly [fraction: number, exponent: number] {
  if (value === 0 || !Number.isFinite(value)) return [value, 0];
  // Subnormal numbers have no leading bit, so scale them up first.
  const shift = Math.abs(value) < 1e-300 ? 64 : 0;
  bits.setFloat64(0, value * twoTo(shift));
  const upper = bits.getUint32(0);
  bits.setUint32(0, (upper & 0x800f_ffff) | 0x3fe0_0000);
  return [bits.getFloat64(0), ((upper >>> 20) & 0x7ff) - 1022 - shift];
}

/** `value * 2 ** exponent`, for a whole exponent. */
export function scaleNumber(value: number, exponent: number): number {
  const [fraction, own] = splitNumber(value);
  // Beyond this range, the result is infinite or 0 anyway. Only the second product can round.
  const all = Math.max(-1_200, Math.min(1_200, own + exponent));
  return fraction * twoTo(all >> 1) * twoTo(all - (all >> 1));
}

function exponentialOf(value: Pair): number {
  const twos = Math.round(value.high / ln2.high);
  return scaleNumber(sumOf(exponentialSeries, plus(value, times(ln2, pairOf(-twos)))).high, twos);
}

/** Beyond this magnitude of x, e^x is infinite or 0. */
const logarithmMax = 750;

export function exponential(value: number): number {
  if (Number.isNaN(value)) return value;
  if (Math.abs(value) > logarithmMax) return value > 0 ? Infinity : 0;
  return exponentialOf(pairOf(value));
}

/** Returns the natural logarithm of a finite positive number. */
function logarithmOf(value: number): Pair {
  const [fraction, exponent] = splitNumber(value);
  const [near, twos] = fraction < Math.SQRT1_2 ? [2 * fraction, exponent - 1] : [fraction, exponent];
  // ln(x) = 2 artanh((x - 1) / (x + 1))
  const ratio = divided(pairOf(near - 1), plus(pairOf(near), one));
  const half = times(ratio, sumOf(artanhSeries, times(ratio, ratio)));
  return plus(times(ln2, pairOf(twos)), plus(half, half));
}

export function logarithm(value: number): number {
  if (value < 0 || Number.isNaN(value)) return NaN;
  if (value === 0) return -Infinity;
  return value === Infinity ? value : logarithmOf(value).high;
}

/** log10(2) in two parts. The first has so few bits that its product with an exponent is exact. */
const log10Of2 = { high: 0.30102999566361177, low: 3.694239077158931e-13 };

/**
 * Returns the base-10 logarithm. Rounds three times, as the C library does, so that the last digit matches Redis.
 * Powers of ten are exact.
 */
export function logarithm10(value: number): number {
  if (!(value > 0 && value < Infinity)) return logarithm(value);
  const [fraction, exponent] = splitNumber(value);
  const [near, twos] = value < 1 ? [fraction, exponent] : [2 * fraction, exponent - 1];
  return twos * log10Of2.low + Math.LOG10E * logarithm(near) + twos * log10Of2.high;
}

/**
 * Integer exponents up to this one are computed by multiplication, which rounds correctly even if the result lies
 * exactly between two doubles.
 */
const productExponentMax = 64;

/** Returns `base` to the power of `exponent`, like C's pow. */
export function power(base: number, exponent: number): number {
  if (exponent === 0 || base === 1) return 1;
  if (Number.isNaN(base) || Number.isNaN(exponent)) return NaN;
  const isWhole = Number.isInteger(exponent);
  if (base < 0 && base !== -Infinity && Number.isFinite(exponent) && !isWhole) return NaN;
  const size = positivePower(Math.abs(base), exponent);
  return (base < 0 || Object.is(base, -0)) && isWhole && exponent % 2 !== 0 ? -size : size;
}

function positivePower(base: number, exponent: number): number {
  if (base === 1) return 1;
  const extreme = base > 1 === exponent > 0 ? Infinity : 0;
  if (base === 0 || base === Infinity) return extreme;
  if (Number.isInteger(exponent) && Math.abs(exponent) <= productExponentMax) return wholePower(base, exponent);
  const ofBase = logarithmOf(base);
  return Math.abs(ofBase.high * exponent) > logarithmMax ? extreme : exponentialOf(times(ofBase, pairOf(exponent)));
}

function wholePower(base: number, exponent: number): number {
  const [fraction, twos] = splitNumber(base);
  let product = one;
  let square = pairOf(fraction);
  for (let left = Math.abs(exponent); left > 0; left >>= 1) {
    if ((left & 1) === 1) product = times(product, square);
    square = times(square, square);
  }
  return scaleNumber((exponent < 0 ? divided(one, product) : product).high, twos * exponent);
}
