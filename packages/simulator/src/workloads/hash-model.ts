/** Draws commands and scripts on one hash, each with what it must do and answer according to a plain `Map`. */
import type { Random } from "@quipu/core";
import { fieldName, type KeyName, type Operation } from "@quipu/state";
import { bytesOf, outcomeText } from "../text.ts";
import { type Action, type CollectionModel, scriptError, scriptReply, wrongType } from "./collection-model.ts";
import { named, scriptCall } from "./workload.ts";

/** The content of the key. A hash without fields does not exist. */
interface HashModel {
  /** In the order of insertion. */
  readonly fields: Map<string, number>;
  /** True if the key holds a number instead of a hash. */
  isNumber: boolean;
}

interface HashAction extends Omit<Action, "apply"> {
  readonly apply: (model: HashModel) => string | RegExp;
}

const fieldsCount = 3;
/** The reply to an addition may lack additions of transactions that are decided and not finished. */
const anyInteger = /^i:/;

/** The reply to HGETALL. */
function contentOf({ fields, isNumber }: HashModel): string {
  return isNumber ? wrongType : `[${[...fields].map(([field, value]) => `b:${field},i:${value}`).join()}]`;
}

function readAll(key: string): Extract<Operation, { readonly type: "fields" }> {
  return { type: "fields", ...named(key), what: "all" };
}

export function hashModel(key: string): CollectionModel {
  const model: HashModel = { fields: new Map(), isNumber: false };
  const drawAction = (random: Random): Action => {
    const kind = random.below(10);
    const action = kind < 6 ? drawCommand(random, key) : drawScript(random, key, kind >= 8);
    return { ...action, apply: () => action.apply(model) };
  };
  return {
    key,
    readAll: readAll(key),
    contents: () => [contentOf(model)],
    textOf: outcomeText,
    draw: (random, count) => Array.from({ length: count }, () => drawAction(random)),
  };
}

function drawCommand(random: Random, key: string): HashAction {
  const [field, value] = [`f${random.below(fieldsCount)}`, 1 + random.below(50)];
  const name: KeyName = fieldName(0, bytesOf(key), bytesOf(field));
  const { database } = name;
  const onKey = (text: string, operation: Operation, apply: HashAction["apply"]): HashAction => {
    return { text, operation, apply, kind: "command" };
  };
  const onHash = (text: string, operation: Operation, apply: HashAction["apply"]): HashAction =>
    onKey(text, operation, (model) => (model.isNumber ? wrongType : apply(model)));
  const choice = random.below(12);
  if (choice < 3) {
    return onHash(`HINCRBY ${field} ${value}`, { type: "add", ...name, delta: value }, ({ fields }) => {
      fields.set(field, (fields.get(field) ?? 0) + value);
      return anyInteger;
    });
  }
  if (choice < 6) {
    const pairs = [{ key: name.key, value: bytesOf(String(value)) }];
    return onHash(`HSET ${field} ${value}`, { type: "setFields", database, pairs }, ({ fields }) => {
      const isNew = !fields.has(field);
      fields.set(field, value);
      return `i:${Number(isNew)}`;
    });
  }
  if (choice < 7) {
    const operation = { type: "delete", database, keys: [name.key] } as const;
    return onHash(`HDEL ${field}`, operation, ({ fields }) => `i:${Number(fields.delete(field))}`);
  }
  if (choice < 8) return onKey("HGETALL", readAll(key), contentOf);
  if (choice < 9) {
    const how = { condition: "always", returnPrevious: false, expiry: { type: "clear" } } as const;
    return onKey("SET 1", { type: "set", ...named(key), value: bytesOf("1"), ...how }, (model) => {
      model.fields.clear();
      model.isNumber = true;
      return "ok";
    });
  }
  return onKey("DEL", { type: "delete", database: 0, keys: [bytesOf(key)] }, (model) => `i:${Number(clear(model))}`);
}

/** Draws a script of one to three calls. A script that fails must leave none of their effects. */
function drawScript(random: Random, key: string, fails: boolean): HashAction {
  const calls = Array.from({ length: 1 + random.below(3) }, (): readonly [string, string?, number?] => {
    const [field, value] = [`f${random.below(fieldsCount)}`, 1 + random.below(3)];
    const choices = [["HINCRBY", field, value], ["HSET", field, value], ["HDEL", field], ["DEL"]] as const;
    return choices[random.below(choices.length)] ?? ["DEL"];
  });
  const lines = calls.map(([command, ...args]) => {
    return `redis.call(${[`'${command}'`, "KEYS[1]", ...args.map((arg) => `'${arg}'`)].join()})`;
  });
  const text = [...lines, fails ? "error('half way')" : "return redis.call('HLEN',KEYS[1])"].join(" ");
  const apply = (model: HashModel): string | RegExp => {
    if (fails || (model.isNumber && calls[0]?.[0] !== "DEL")) return scriptError;
    const { fields } = model;
    for (const [command, field = "", value = 0] of calls) {
      if (command === "DEL") clear(model);
      else if (command === "HDEL") fields.delete(field);
      else fields.set(field, value + (command === "HSET" ? 0 : (fields.get(field) ?? 0)));
    }
    return scriptReply(fields.size);
  };
  return {
    text: `EVAL "${text}"`,
    operation: scriptCall(text, [key]),
    apply,
    kind: fails ? "failing script" : "script",
  };
}

/** Deletes the key, and returns whether it existed. */
function clear(model: HashModel): boolean {
  const existed = model.isNumber || model.fields.size > 0;
  model.fields.clear();
  model.isNumber = false;
  return existed;
}
