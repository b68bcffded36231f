/**
 * A hash: counters under one key, which are deleted together and expire together. Each is as exact as a separate
 * counter.
 */
import { checkOptions } from "@quipu/core";
import { checkKey } from "./arguments.ts";
import { type ChangeOptions, changeOptions, digitsOf, sendAlone, sendChange } from "./commands.ts";
import { type CallOptions, callOptions } from "./deadline.ts";
import {
  add,
  deleteCounter,
  get,
  invalidReply,
  notAnInteger,
  operation,
  type Operation,
  readInteger,
  readOnly,
} from "./operations.ts";
import type { Transport } from "./transport.ts";

const addToField: Operation = operation("HINCRBY", add.read);
const getField: Operation = readOnly("HGET", get.read);
const setField: Operation = operation("HSET", (reply) => (reply === 0 || reply === 1 ? undefined : invalidReply));
const deleteField: Operation = operation("HDEL", deleteCounter.read);
const countFields: Operation = readOnly("HLEN", (reply) =>
  typeof reply === "number" ? { count: reply } : invalidReply,
);

const getAllFields: Operation = readOnly("HGETALL", (reply) => {
  if (!(reply instanceof Map)) return invalidReply;
  const values = new Map<string, bigint>();
  for (const [field, value] of reply) {
    const exact = readInteger(value);
    if (exact === undefined) return notAnInteger();
    values.set(String(field), exact);
  }
  return values;
});

/**
 * A handle for a hash: counters (fields) under one key. Its methods fail like the same methods of {@link Counter}, and
 * with NOT_AN_INTEGER if the key is not a hash.
 */
export class Hash {
  readonly key: string;
  readonly #transport: Transport;

  /** Use {@link Client.hash}. */
  constructor(key: string, transport: Transport) {
    checkKey(key);
    this.key = key;
    this.#transport = transport;
  }

  /**
   * Adds `n`, which may be negative, to a field, exactly once. An absent field counts as 0.
   * @returns the value afterwards
   * @throws QuipuError OUT_OF_BOUNDS, OVERFLOW, NOT_AN_INTEGER: nothing changed
   */
  async add(field: string, n: bigint | number = 1, options: ChangeOptions = {}): Promise<bigint> {
    return await this.#send(addToField, ["HINCRBY", this.key, field, digitsOf(n)], options);
  }

  /** Reads the value of a field; 0n if it does not exist. */
  async get(field: string, options: CallOptions = {}): Promise<bigint> {
    checkOptions(options, callOptions);
    return await this.#send(getField, ["HGET", this.key, field], options);
  }

  /** Reads all fields and their values at one point in time. */
  async getAll(options: CallOptions = {}): Promise<ReadonlyMap<string, bigint>> {
    checkOptions(options, callOptions);
    // In a batch, this call would share the request's budget of steps with other calls, and could fail because of them.
    return await sendAlone(this.#transport, getAllFields, this.key, ["HGETALL", this.key], options);
  }

  /** Sets the value of a field, and creates the field and the hash if they do not exist. */
  async set(field: string, value: bigint | number, options: ChangeOptions = {}): Promise<void> {
    await this.#send(setField, ["HSET", this.key, field, digitsOf(value)], options);
  }

  /** Deletes a field; deleting the last field deletes the hash. Resolves to false if the field did not exist. */
  delete(field: string, options: ChangeOptions = {}): Promise<boolean> {
    return this.#send(deleteField, ["HDEL", this.key, field], options);
  }

  /** Reads the number of fields. */
  async size(options: CallOptions = {}): Promise<number> {
    checkOptions(options, callOptions);
    return (await this.#send<{ readonly count: number }>(countFields, ["HLEN", this.key], options)).count;
  }

  async #send<Result>(
    asked: Operation,
    words: readonly [name: string, key: string, ...rest: readonly string[]],
    options: ChangeOptions,
  ): Promise<Result> {
    checkOptions(options, changeOptions);
    return await sendChange(this.#transport, asked, words, options);
  }
}
