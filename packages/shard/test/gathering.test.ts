/** Joins the answers of several shards to one request. */
import { expect, test } from "vitest";
import { joinAnswers, type ShardAnswer } from "../src/router/gathering.ts";

test("a refusal of one shard does not hide that another may have executed its share", () => {
  const answers = ["SESSION_EXPIRED", "INDOUBT"].map((code) => ({ outcome: { type: "error", code } }) as ShardAnswer);
  expect(joinAnswers(answers, true, () => ({ type: "ok" }))).toMatchObject({ code: "INDOUBT", outcome: "unknown" });
});
