/** The library `bit` (https://bitop.luajit.org/api.html). Results are signed 32-bit integers. */
import type { Arguments, LibraryFunction } from "./arguments.ts";
import type { Value } from "./table.ts";

const double = new DataView(new ArrayBuffer(8));
/** 2^52 + 2^51. Adding it rounds a number to an integer, which is then in the low bits of the double. */
const integerBias = 6_755_399_441_055_744;

function bitsAt(args: readonly Value[], number: number, read: Arguments): number {
  const value = read.number(args, number);
  // The bits of NaN differ between machines.
  if (Number.isNaN(value)) return 0;
  double.setFloat64(0, value + integerBias);
  return double.getInt32(4);
}

function unary(operate: (bits: number) => number): LibraryFunction {
  return (args, read) => [operate(bitsAt(args, 1, read))];
}

function shift(operate: (bits: number, count: number) => number): LibraryFunction {
  return (args, read) => [operate(bitsAt(args, 1, read), bitsAt(args, 2, read)) | 0];
}

function fold(operate: (left: number, right: number) => number): LibraryFunction {
  return (args, read) => {
    let bits = bitsAt(args, 1, read);
    // Backwards, so that an error names the same argument as in Redis.
    for (let number = args.length; number > 1; number--) bits = operate(bits, bitsAt(args, number, read));
    return [bits];
  };
}

export const bitFunctions: Readonly<Record<string, LibraryFunction>> = {
  tobit: unary((bits) => bits),
  bnot: unary((bits) => ~bits),
  bswap: unary((bits) => (bits << 24) | ((bits & 0xff00) << 8) | ((bits >>> 8) & 0xff00) | (bits >>> 24)),
  band: fold((left, right) => left & right),
  bor: fold((left, right) => left | right),
  bxor: fold((left, right) => left ^ right),
  lshift: shift((bits, count) => bits << count),
  rshift: shift((bits, count) => bits >>> count),
  arshift: shift((bits, count) => bits >> count),
  rol: shift((bits, count) => (bits << count) | (bits >>> -count)),
  ror: shift((bits, count) => (bits >>> count) | (bits << -count)),
  tohex: (args, read) => {
    const digits = (bitsAt(args, 1, read) >>> 0).toString(16).padStart(8, "0");
    const count = args.length < 2 ? 8 : bitsAt(args, 2, read);
    const text = digits.slice(Math.max(0, 8 - Math.abs(count)));
    return [count < 0 ? text.toUpperCase() : text];
  },
};
