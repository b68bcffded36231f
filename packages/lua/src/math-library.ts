/**
 * The library `math` (§5.6), without the trigonometric functions, whose last digits differ between JavaScript engines.
 * The seed of random numbers is given for each run, so every replica gets the same.
 */
import type { LibraryFunction } from "./arguments.ts";
import { exponential, logarithm, logarithm10, power, scaleNumber, splitNumber } from "./deterministic-math.ts";
import { powerSteps } from "./runtime.ts";
import type { Value } from "./table.ts";

/** The generator of POSIX' lrand48, with numbers of 31 bits. */
export class RandomNumbers {
  #seed = 0;
  /** Undefined until the first number, because most scripts ask for none. */
  #state: bigint | undefined;

  constructor() {
    this.seed(0);
  }

  seed(value: number): void {
    this.#seed = value >>> 0;
    this.#state = undefined;
  }

  next(): number {
    this.#state ??= (BigInt(this.#seed) << 16n) | 0x330en;
    this.#state = BigInt.asUintN(48, this.#state * 0x5deece66dn + 0xbn);
    return Number(this.#state >> 17n);
  }
}

const randomMax = 0x7fff_ffff;

function ofOne(calculate: (value: number) => number): LibraryFunction {
  return (args, read) => [calculate(read.number(args, 1))];
}

function best(isBetter: (value: number, than: number) => boolean): LibraryFunction {
  return (args, read) => {
    let chosen = read.number(args, 1);
    for (let at = 2; at <= args.length; at++) {
      const value = read.number(args, at);
      if (isBetter(value, chosen)) chosen = value;
    }
    return [chosen];
  };
}

/**
 * Wraps a function of two numbers. It reads the second argument first, as the C code does; error messages show the
 * order.
 */
function ofTwo(calculate: (first: number, second: number) => number): LibraryFunction {
  return (args, read) => {
    const second = read.number(args, 2);
    return [calculate(read.number(args, 1), second)];
  };
}

/** Wraps a function so that it is charged as many steps as a power. */
function slow(run: LibraryFunction): LibraryFunction {
  return (args, read) => {
    read.runtime.spend(powerSteps);
    return run(args, read);
  };
}

const remainder = slow(ofTwo((value, divisor) => value % divisor));

/** Splits a number into its whole part and its fraction. Both have the sign of the number, even if they are 0. */
function splitFraction(value: number): readonly [whole: number, fraction: number] {
  const fraction = Math.abs(value) === Infinity ? 0 : Math.abs(value - Math.trunc(value));
  return [Math.trunc(value), value < 0 || Object.is(value, -0) ? -fraction : fraction];
}

function random(numbers: RandomNumbers): LibraryFunction {
  return (args, read) => {
    const chance = (numbers.next() % randomMax) / randomMax;
    if (args.length === 0) return [chance];
    const low = args.length === 1 ? 1 : read.int(args, 1);
    const high = read.int(args, args.length === 1 ? 1 : 2);
    if (args.length > 2) throw read.runtime.error("wrong number of arguments");
    if (low > high) throw read.error(args.length, "interval is empty");
    return [Math.floor(chance * (high - low + 1)) + low];
  };
}

export const mathConstants: Readonly<Record<string, Value>> = { huge: Infinity, pi: Math.PI };

export function mathFunctions(numbers: RandomNumbers): Readonly<Record<string, LibraryFunction>> {
  return {
    abs: ofOne(Math.abs),
    ceil: ofOne(Math.ceil),
    deg: ofOne((value) => value / (Math.PI / 180)),
    exp: slow(ofOne(exponential)),
    floor: ofOne(Math.floor),
    fmod: remainder,
    frexp: (args, read) => splitNumber(read.number(args, 1)),
    ldexp: (args, read) => {
      const exponent = read.int(args, 2);
      return [scaleNumber(read.number(args, 1), exponent)];
    },
    log: slow(ofOne(logarithm)),
    log10: slow(ofOne(logarithm10)),
    max: best((value, than) => value > than),
    min: best((value, than) => value < than),
    mod: remainder,
    modf: (args, read) => splitFraction(read.number(args, 1)),
    pow: slow(ofTwo(power)),
    rad: ofOne((value) => value * (Math.PI / 180)),
    random: random(numbers),
    randomseed: (args, read) => {
      numbers.seed(read.int(args, 1));
      return [];
    },
    sqrt: ofOne(Math.sqrt),
  };
}
