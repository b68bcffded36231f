/** Random calls of `cjson`, `struct` and `bit`, for comparing Quipu with Redis. No result shows the order of keys. */
import type { Random } from "@quipu/core";

const numbers =
  "0 1 -1 2 5 8 -8 31 32 33 127 128 255 256 65536 0.5 1.5 2.5 -2.5 1/3 2^31-1 2^31+1 2^32+5 -2^40-3 1e14 2^53+2 2^63 -2^63 2^64 1e39 1e300 1/0 '12'".split(
    " ",
  );
const texts = String.raw`'' 'a' 'abcdef' '3' 'a\0b' '"\\/' '\b\f\n\r\t\1\31\127' '\195\164\255'`.split(" ");
const others = ["nil", "true", "false", "{}", "type", "cjson.null"];
const options = "b B h H i I l L T f d x s c c0 c3 i1 i3 I2 I7 i8 I16 < > > ! !2 !4 Bc0".split(" ");
const oddOptions = [" ", "=", "!3", "!0", "i33", "c9999999999", "y", "7", "\\0"];
const jsonScalars =
  String.raw`0 -1 12.5 1e3 1E-2 9007199254740993 1e999 true false null "" "a" "\"\\\/\b\f\n\r\t" "\u0000\u00e4\u20AC" "\ud83d\ude00"`.split(
    " ",
  );
const jsonMistakes = [
  ...String.raw`{ } [ ] : , " \ \u \ud800 \udc00 \x - + . e 0 0x 0x1F inf -Infinity tru N`.split(" "),
  ...[" ", "\n", "\t", "\f", "\0", "\xff", ""],
];

export class RandomLibraryCalls {
  readonly #random: Random;

  constructor(random: Random) {
    this.#random = random;
  }

  #one<Item>(items: readonly Item[]): Item {
    return items[this.#random.below(items.length)] as Item;
  }

  #some(make: () => string): string[] {
    return Array.from({ length: this.#random.below(4) }, make);
  }

  #mostly(usual: readonly string[]): string {
    return this.#one(this.#random.chance(1, 15) ? [...others, ...texts] : usual);
  }

  script(): string {
    return this.#one([
      () => {
        const name = this.#one("tobit tohex bnot band bor bxor lshift rshift arshift rol ror bswap".split(" "));
        return `return bit.${name}(${this.#some(() => this.#mostly(numbers)).join(", ")})`;
      },
      () => this.#struct(),
      () => `return cjson.encode(${this.#value(3)})`,
      () => `local v = cjson.decode(${quoted(this.#damaged(this.#json(3)))}) return v, pcall(cjson.encode, v)`,
    ])();
  }

  #struct(): string {
    const chosen = this.#some(() => this.#one(this.#random.chance(1, 15) ? oddOptions : options));
    const format = `'${this.#one(["", "", ">", "!"])}${chosen.join("")}'`;
    const values = [...format.replace(/[^a-w]/gi, "")].map((letter) =>
      this.#mostly("cs".includes(letter) ? texts : numbers),
    );
    const packed = `struct.pack(${[format, ...values].join(", ")})`;
    return this.#one([
      `return struct.size(${format})`,
      `return ${packed}`,
      `return struct.unpack(${format}, ('\\200\\129\\254'):rep(30))`,
      `return struct.unpack(${format}, ${packed})`,
      `return struct.unpack(${format}, (${this.#one(texts)}):rep(9), ${this.#mostly(numbers.slice(0, 9))})`,
    ]);
  }

  #value(depth: number): string {
    if (depth === 0 || this.#random.chance(1, 3)) return this.#one(this.#one([numbers, texts, others]));
    if (this.#random.chance(1, 2)) return `{${this.#some(() => this.#value(depth - 1)).join(", ")}}`;
    return `{[${this.#one([...numbers, ...texts, "10", "11", "true", "cjson.null"])}] = ${this.#value(depth - 1)}}`;
  }

  #json(depth: number): string {
    if (depth === 0 || this.#random.chance(1, 3)) return this.#one(jsonScalars);
    if (this.#random.chance(1, 2)) return `[${this.#some(() => this.#json(depth - 1)).join(", ")}]`;
    return this.#random.chance(1, 5) ? "{}" : `{"k":${this.#json(depth - 1)}}`;
  }

  #damaged(text: string): string {
    if (this.#random.chance(1, 3)) return text;
    const at = this.#random.below(text.length + 1);
    return text.slice(0, at) + this.#one(jsonMistakes) + text.slice(at + this.#one([0, 0, 1, 99]));
  }
}

function quoted(text: string): string {
  return `'${text.replace(/[^ -~]|\\/g, (byte) => `\\${String(byte.charCodeAt(0)).padStart(3, "0")}`)}'`;
}
