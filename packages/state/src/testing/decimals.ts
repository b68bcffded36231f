/** Decimal numbers of the model: exact, then rounded to 17 digits after the point, half to even. */

/** `digits / 10^scale`, scale >= 0. */
export interface ModelDecimal {
  readonly digits: bigint;
  readonly scale: number;
}

export type DecimalError = "NOT_A_FLOAT" | "NOT_FINITE";

/** The range of a `long double`: digits before the point, and zeros behind it. */
const integerDigitsMax = 4932;
const leadingZerosMax = 4950;

export function parse(text: string): ModelDecimal | DecimalError {
  if (/^[+-]?inf(inity)?$/i.test(text)) return "NOT_FINITE";
  const [, sign, whole = "", fraction = "", exponent = "0"] =
    /^([+-]?)(\d*)\.?(\d*)(?:e([+-]?\d+))?$/i.exec(text) ?? [];
  if (whole + fraction === "") return "NOT_A_FLOAT";
  const digits = BigInt(`${sign === "-" ? "-" : ""}${whole}${fraction}`);
  if (digits === 0n) return { digits, scale: 0 };
  const scale = fraction.length - Number(exponent);
  const integerDigits = `${digits}`.replace("-", "").length - scale;
  if (integerDigits > integerDigitsMax || -integerDigits > leadingZerosMax) return "NOT_A_FLOAT";
  return scale < 0 ? { digits: digits * 10n ** BigInt(-scale), scale: 0 } : { digits, scale };
}

export function add(left: ModelDecimal, right: ModelDecimal): ModelDecimal | "NOT_FINITE" {
  const [a, b, scale] = aligned(left, right);
  const sum = rounded({ digits: a + b, scale });
  return `${sum.digits}`.replace("-", "").length - sum.scale > integerDigitsMax ? "NOT_FINITE" : sum;
}

export function negated({ digits, scale }: ModelDecimal): ModelDecimal {
  return { digits: -digits, scale };
}

export function isBelow(left: ModelDecimal, right: ModelDecimal): boolean {
  const [a, b] = aligned(left, right);
  return a < b;
}

/** Formats a decimal without exponent, trailing zeros or trailing point. */
export function format(value: ModelDecimal): string {
  const { digits, scale } = rounded(value);
  const text = `${digits}`.replace("-", "").padStart(scale + 1, "0");
  const fraction = text.slice(text.length - scale).replace(/0+$/, "");
  return `${digits < 0n ? "-" : ""}${text.slice(0, text.length - scale)}${fraction === "" ? "" : `.${fraction}`}`;
}

function aligned(left: ModelDecimal, right: ModelDecimal): readonly [bigint, bigint, number] {
  const scale = Math.max(left.scale, right.scale);
  const at = (value: ModelDecimal): bigint => value.digits * 10n ** BigInt(scale - value.scale);
  return [at(left), at(right), scale];
}

function rounded(value: ModelDecimal): ModelDecimal {
  if (value.scale <= 17) return value;
  const unit = 10n ** BigInt(value.scale - 17);
  const below = value.digits / unit;
  const rest = (value.digits % unit) * 2n;
  const isUp = rest > unit || (rest === unit && below % 2n !== 0n);
  const isDown = -rest > unit || (-rest === unit && below % 2n !== 0n);
  return { digits: below + (isUp ? 1n : 0n) - (isDown ? 1n : 0n), scale: 17 };
}
