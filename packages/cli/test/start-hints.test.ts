import { expect, test } from "vitest";
import { startCommandOf } from "../src/commands/restore-target.ts";

const datastore = "postgres://quipu@db/shop";

test.each([
  [{ data: "/srv/my data" }, undefined, "--data '/srv/my data'"],
  [{ datastore }, undefined, `--datastore ${datastore}`],
  [{ datastore }, `${datastore}?schema=a&sslmode=require`, `--datastore '${datastore}?schema=a&sslmode=require'`],
  [{ datastore }, "postgres://quipu:hunter2@db/shop", `--datastore ${datastore}`],
  [{ datastore }, `${datastore}?password=hunter2`, `--datastore ${datastore}`],
])("the hint after a restore to %j, given as %s, names the place and no password", (place, given, words) => {
  expect(startCommandOf(place, given === undefined ? {} : { datastore: given })).toBe(`quipu start ${words} …`);
});
