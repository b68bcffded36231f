/** The Random port, based on the operating system's generator. */
import { randomInt } from "node:crypto";
import type { Random } from "@quipu/core";

export class CryptoRandom implements Random {
  uint32(): number {
    return randomInt(2 ** 32);
  }

  below(limit: number): number {
    return randomInt(limit);
  }

  chance(numerator: number, denominator: number): boolean {
    return this.below(denominator) < numerator;
  }
}
