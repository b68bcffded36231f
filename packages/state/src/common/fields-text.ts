/** Writes the fields of a refusal (`RefusalFields`). Scripts can read them, so a change needs a feature level. */
import { errorCatalogue, redisErrorText, refusedNameText } from "@quipu/core";
import { minimumEnd } from "@quipu/tables/common/counter-entry";
import type { CollectionProblem, ErrorDetail } from "@quipu/tables/common/error-detail";
import type { OutcomeValue } from "@quipu/tables/common/outcome";

type Failure = Extract<OutcomeValue, { readonly type: "error" }>;

/** Returns the fields of an error as one word. Empty if it has none. */
export function fieldsText({ detail, operation }: Failure): string {
  const text = detail === undefined ? "" : textOfDetail(detail);
  return text === "" || operation === undefined ? text : `${text}&operation=${operation}`;
}

function textOfDetail(detail: ErrorDetail): string {
  if (detail.type === "condition" || detail.type === "openHolds") return refusedNameText(detail.key);
  if (detail.type === "goneCounter") return `${refusedNameText(detail.key)}&state=gone`;
  if (detail.type === "endedHold") return `${refusedNameText(detail.id)}&state=${detail.how}`;
  if (detail.type === "overBurst")
    return `${refusedNameText(detail.key)}&bound=max&available=${detail.available}&neverFits=true`;
  if (detail.type !== "counter") return "";
  const { key, field, end, available, windowEndMs, holdEndMs } = detail;
  const times =
    (windowEndMs > 0 ? `&windowEndMs=${windowEndMs}` : "") + (holdEndMs > 0 ? `&holdEndMs=${holdEndMs}` : "");
  return `${refusedNameText(key, field)}&bound=${end === minimumEnd ? "min" : "max"}&available=${available}${times}`;
}

/** The texts after the first word. The first three are those of Redis. */
export const collectionTexts: Readonly<Record<CollectionProblem, string>> = {
  integer: "hash value is not an integer",
  float: "hash value is not a float",
  score: "resulting score is not a number (NaN)",
  bounded: "the key has bounds or open holds, so it cannot be a set or sorted set; use another key",
  full: "a set or sorted set can have at most 10,000,000 members; split it across several keys",
  longMember: "a member can be at most 16 KiB; store an id or a digest instead",
  rate: "the rule of this key has RATE, so it can only be a counter; use another key",
  rename:
    "RENAME can move a hash, set or sorted set of at most 1 MiB (about 10,000 fields or members); copy it in batches instead",
};

/** Returns the error as a script sees it. It lacks the end of holds, which a script over several shards cannot know. */
export function scriptErrorText({ type, code, detail }: Failure): string {
  if (detail === undefined) return redisErrorText(code);
  if (detail.type === "collection") return `${errorCatalogue[code].resp} ${collectionTexts[detail.problem]}`;
  const fields = fieldsText({ type, code, detail: detail.type === "counter" ? { ...detail, holdEndMs: 0 } : detail });
  return fields === "" ? redisErrorText(code) : `${redisErrorText(code)} ${fields}`;
}
