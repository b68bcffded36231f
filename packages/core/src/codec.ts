/**
 * Codecs: descriptions of a type's bytes, from which both the writing and the reading follow.
 *
 *   const positionCodec = codec.struct({ lsn: codec.varint, index: codec.varint });
 *   type Position = codec.ValueOf<typeof positionCodec>;
 *
 * The order of the fields is their order in the bytes. For a type that exists already, write `codec.struct<Position>(…)`,
 * and the compiler checks that each of its fields has a codec.
 * The hottest encodings (additions, appends to the log) have their own code, which allocates less.
 */
import { type ByteReader, type ByteWriter, DecodeError } from "./bytes.ts";
import type { Int64 } from "./int64.ts";
import { InvariantViolation } from "./invariant.ts";

export interface Codec<Value> {
  /** No value has a shorter encoding. A list uses it to refuse a false count before it allocates memory. */
  readonly bytesMin: number;
  /** Throws InvariantViolation if the value is out of bounds, which is a bug of this process. */
  readonly write: (writer: ByteWriter, value: Value) => void;
  /** Throws DecodeError if the bytes are invalid. */
  readonly read: (reader: ByteReader) => Value;
}

/** A codec for each field of an object, in the order of the bytes. */
export type Fields<Value> = { readonly [Name in keyof Value]-?: Codec<Value[Name]> };

/**
 * The type of the values of a codec, or of the objects that have some fields. A field that may be undefined is optional.
 * The comments on the fields are those of the type.
 */
export type ValueOf<Encoding> = Encoding extends { readonly read: (reader: ByteReader) => infer Value }
  ? Value
  : Flat<
      {
        readonly [Name in keyof Encoding as undefined extends ValueOf<Encoding[Name]> ? never : Name]: ValueOf<
          Encoding[Name]
        >;
      } & {
        readonly [Name in keyof Encoding as undefined extends ValueOf<Encoding[Name]> ? Name : never]?: ValueOf<
          Encoding[Name]
        >;
      }
    >;

type AnyFields = Readonly<Record<string, { readonly bytesMin: number }>>;
type Flat<Value> = { [Name in keyof Value]: Value[Name] };

function outOfBounds(fault: string): never {
  throw new InvariantViolation(`cannot encode ${fault}`);
}

function refuse(fault: string): never {
  throw new DecodeError(fault);
}

function unsigned(value: number, end: number): number {
  return Number.isInteger(value) && value >= 0 && value < end ? value : outOfBounds(`${value}, limit ${end - 1}`);
}

export const u8: Codec<number> = {
  bytesMin: 1,
  write: (writer, value) => writer.u8(unsigned(value, 2 ** 8)),
  read: (reader) => reader.u8(),
};

export const u16: Codec<number> = {
  bytesMin: 2,
  write: (writer, value) => writer.u16(unsigned(value, 2 ** 16)),
  read: (reader) => reader.u16(),
};

export const u32: Codec<number> = {
  bytesMin: 4,
  write: (writer, value) => writer.u32(unsigned(value, 2 ** 32)),
  read: (reader) => reader.u32(),
};

/** A signed integer of 32 bits, such as half of a hash. */
export const i32: Codec<number> = {
  bytesMin: 4,
  write: (writer, value) => writer.u32(value),
  read: (reader) => reader.u32() | 0,
};

export const f64: Codec<number> = {
  bytesMin: 8,
  write: (writer, value) => writer.f64(value),
  read: (reader) => reader.f64(),
};

/** An integer from 0 to 2^53 - 1. */
export const varint: Codec<number> = {
  bytesMin: 1,
  write: (writer, value) => writer.varint(value),
  read: (reader) => reader.varint(),
};

export const int64: Codec<Int64> = {
  bytesMin: 5,
  write: (writer, value) => writer.int64(value),
  read: (reader) => reader.int64(),
};

/** A signed integer that is exact as a number, such as a time. */
export const safeInteger: Codec<number> = { ...int64, read: (reader) => reader.safeInteger() };

/** Bytes with their length. The result is a view of the reader's buffer. */
export const bytes: Codec<Uint8Array> = {
  bytesMin: 1,
  write: (writer, value) => writer.bytesWithLength(value),
  read: (reader) => reader.bytes(),
};

/** Like {@link bytes}, for a result that outlives the reader's buffer. */
export const copiedBytes: Codec<Uint8Array> = { ...bytes, read: (reader) => reader.bytes().slice() };

/** One of a few values, written as its index in `values`. So only append to that list. */
export function oneOf<const Value>(values: readonly Value[]): Codec<Value> {
  return {
    bytesMin: 1,
    write: (writer, value) => u8.write(writer, values.indexOf(value)),
    read(reader) {
      const index = reader.u8();
      return index < values.length ? (values[index] as Value) : refuse(`choice ${index} of ${values.length}`);
    },
  };
}

export const flag: Codec<boolean> = oneOf([false, true]);

/** A field that always has the same value, and takes no bytes. */
export function constant<const Value>(value: Value): Codec<Value> {
  return { bytesMin: 0, write: () => undefined, read: () => value };
}

function orElse<Value, None>(present: Codec<Value>, none: None): Codec<Value | None> {
  return {
    bytesMin: 1,
    write(writer, value) {
      flag.write(writer, value !== none);
      if (value !== none) present.write(writer, value as Value);
    },
    read: (reader) => (flag.read(reader) ? present.read(reader) : none),
  };
}

/** A flag, and then the value unless it is null. */
export function nullable<Value>(present: Codec<Value>): Codec<Value | null> {
  return orElse(present, null);
}

/** A flag, and then the value unless it is undefined. */
export function optional<Value>(present: Codec<Value>): Codec<Value | undefined> {
  return orElse(present, undefined);
}

/** A count of at most `itemsMax`, and then the items. */
export function list<Item>(item: Codec<Item>, itemsMax: number): Codec<readonly Item[]> {
  return {
    bytesMin: 1,
    write(writer, items) {
      if (items.length > itemsMax) outOfBounds(`${items.length} items, limit ${itemsMax}`);
      writer.varint(items.length);
      for (const each of items) item.write(writer, each);
    },
    read(reader) {
      const items: Item[] = [];
      for (let rest = reader.itemCount(itemsMax, item.bytesMin); rest > 0; rest--) items.push(item.read(reader));
      return items;
    },
  };
}

/** The fields of an object, one after another. */
export function struct<Given extends AnyFields>(fields: Given): Codec<ValueOf<Given>>;
export function struct<Value>(fields: Fields<Value>): Codec<Value>;
export function struct<Value>(fields: Fields<Value>): Codec<Value> {
  // Compiled at the first use, because most processes use few codecs, and the SDK none.
  let compiled: Omit<Codec<Value>, "bytesMin"> | undefined;
  // The compiled functions replace the two below, which all structs share, and which V8 therefore cannot inline.
  const ready = (): Omit<Codec<Value>, "bytesMin"> => (compiled ??= Object.assign(whole, compile(fields)));
  const whole: Codec<Value> = {
    bytesMin: Object.values<{ readonly bytesMin: number }>(fields).reduce((sum, { bytesMin }) => sum + bytesMin, 0),
    write: (writer, value) => ready().write(writer, value),
    read: (reader) => ready().read(reader),
  };
  return whole;
}

/**
 * Generates the two functions of a struct as one would write them by hand. A loop over the names takes more than twice
 * as long, because V8 then cannot specialize it for one type of object. The names come from our source, never from input.
 */
function compile<Value>(fields: Fields<Value>): Omit<Codec<Value>, "bytesMin"> {
  const names = Object.keys(fields).map((name) => JSON.stringify(name));
  const source = `return {
    write(writer, value) { ${names.map((name) => `fields[${name}].write(writer, value[${name}]);`).join(" ")} },
    read: (reader) => ({ ${names.map((name) => `${name}: fields[${name}].read(reader)`).join(", ")} }),
  };`;
  try {
    // oxlint-disable-next-line typescript/no-implied-eval
    return (new Function("fields", source) as (of: Fields<Value>) => Omit<Codec<Value>, "bytesMin">)(fields);
  } catch (error) {
    // An application that embeds Quipu may run with --disallow-code-generation-from-strings.
    if (error instanceof EvalError) return interpret(fields);
    throw error;
  }
}

/** The same two functions as loops. */
function interpret<Value>(fields: Fields<Value>): Omit<Codec<Value>, "bytesMin"> {
  const codecs = Object.entries(fields) as [keyof Value, Codec<Value[keyof Value]>][];
  return {
    write: (writer, value) => codecs.forEach(([name, each]) => each.write(writer, value[name])),
    read: (reader) => Object.fromEntries(codecs.map(([name, each]) => [name, each.read(reader)])) as Value,
  };
}

/** Up to eight booleans in one byte. The first name is the lowest bit. */
export function bits<const Name extends string>(names: readonly Name[]): Codec<Readonly<Record<Name, boolean>>> {
  return mapped(
    checked(u8, (byte) => byte >> names.length !== 0 && `unknown flags ${byte}`),
    (value) => names.reduce((byte, name, bit) => byte | (Number(value[name]) << bit), 0),
    (byte) => {
      const value = {} as Record<Name, boolean>;
      for (const [bit, name] of names.entries()) value[name] = ((byte >> bit) & 1) === 1;
      return value;
    },
  );
}

/** Encodes a value as a value of another type. */
export function mapped<Value, Stored>(
  stored: Codec<Stored>,
  toStored: (value: Value) => Stored,
  fromStored: (stored: Stored) => Value,
): Codec<Value> {
  return {
    bytesMin: stored.bytesMin,
    write: (writer, value) => stored.write(writer, toStored(value)),
    read: (reader) => fromStored(stored.read(reader)),
  };
}

/** Adds a rule that both writer and reader check. `faultOf` says what is wrong with a value, if anything is. */
export function checked<Value>(
  unchecked: Codec<Value>,
  faultOf: (value: Value) => string | false | undefined,
): Codec<Value> {
  return {
    bytesMin: unchecked.bytesMin,
    write(writer, value) {
      const fault = faultOf(value);
      if (typeof fault === "string") outOfBounds(fault);
      unchecked.write(writer, value);
    },
    read(reader) {
      const value = unchecked.read(reader);
      const fault = faultOf(value);
      return typeof fault === "string" ? refuse(fault) : value;
    },
  };
}

/** The encoding of one variant of a union: its fields other than the discriminant `Key`, or a codec of the whole. */
export type Body<Value, Key extends string> = Fields<Omit<Value, Key>> | Codec<Value>;

/** Returns the codec of a variant whose field `key` is always `name`. */
export function variant<Value, Key extends string>(key: Key, name: string, body: Body<Value, Key>): Codec<Value> {
  if ("bytesMin" in body) return body as Codec<Value>;
  return struct<Value>({ [key]: constant(name), ...body } as unknown as Fields<Value>);
}

export interface Variant<Value> {
  readonly tag: number;
  /** The encoding after the tag. */
  readonly body: Codec<Value>;
}

/** The codec of a union. Its two functions serve formats that have other bytes between tag and body. */
export interface Union<Value> extends Codec<Value> {
  readonly variantOf: (value: Value) => Variant<Value>;
  readonly variantWithTag: (tag: number) => Variant<Value> | undefined;
}

/** The variant of a union whose discriminant `Key` can be `Name`. */
type Named<Value, Key extends string, Name> =
  Value extends Readonly<Record<Key, infer Names>> ? (Name extends Names ? Value : never) : never;

/** The tag and the body of each variant of a union, by the value of its discriminant `Key`. */
export type Variants<Value extends Readonly<Record<Key, string>>, Key extends string> = {
  readonly [Name in Value[Key]]: readonly [tag: number, body: Body<Named<Value, Key, Name>, Key>];
};

/** The union that some variants encode. */
export type UnionOf<Key extends string, Given extends AnyVariants> = {
  [Name in keyof Given]: Flat<Readonly<Record<Key, Name>> & ValueOf<Given[Name][1]>>;
}[keyof Given];
type AnyVariants = Readonly<Record<string, readonly [tag: number, body: object]>>;

/** A union with the discriminant `key`: one byte with the tag of the variant, and then its body. Never reuse a tag. */
export function union<Key extends string, Given extends AnyVariants>(
  key: Key,
  variants: Given,
): Union<UnionOf<Key, Given>>;
export function union<Value extends Readonly<Record<Key, string>>, Key extends string = "type">(
  key: Key,
  variants: Variants<Value, Key>,
): Union<Value>;
export function union<Value extends Readonly<Record<Key, string>>, Key extends string = "type">(
  key: Key,
  variants: Variants<Value, Key>,
): Union<Value> {
  const byName = new Map<string, Variant<Value>>();
  const byTag: (Variant<Value> | undefined)[] = [];
  for (const [name, [tag, body]] of Object.entries(variants) as [string, [number, Body<Value, Key>]][]) {
    if (byTag[tag] !== undefined) outOfBounds(`two variants with the tag ${tag}`);
    byTag[tag] = { tag, body: variant(key, name, body) };
    byName.set(name, byTag[tag]);
  }
  const variantOf = (value: Value): Variant<Value> => byName.get(value[key]) ?? outOfBounds(`a ${value[key]}`);
  return {
    bytesMin: 1 + Math.min(...[...byName.values()].map(({ body }) => body.bytesMin)),
    variantOf,
    variantWithTag: (tag) => byTag[tag],
    write(writer, value) {
      const { tag, body } = variantOf(value);
      writer.u8(tag);
      body.write(writer, value);
    },
    read(reader) {
      const tag = reader.u8();
      return (byTag[tag] ?? refuse(`unknown tag ${tag}`)).body.read(reader);
    },
  };
}

/** A union whose tags begin at 1, or the tag 0 for `none`. */
export function unionOr<Value, None extends null | undefined>(none: None, some: Union<Value>): Codec<Value | None> {
  return {
    bytesMin: 1,
    write: (writer, value) => (value === none ? writer.u8(0) : some.write(writer, value as Value)),
    read(reader) {
      const tag = reader.u8();
      return tag === 0 ? none : (some.variantWithTag(tag) ?? refuse(`unknown tag ${tag}`)).body.read(reader);
    },
  };
}
