import { expect, test } from "vitest";
import { SyncPolicy } from "../src/ports/node-disk.ts";

test("fast syncs run on the event loop; after a slow one, the next run in the pool until they are fast again", () => {
  const policy = new SyncPolicy();
  for (let commit = 0; commit < 100; commit++) policy.took(0.1);
  expect(policy.inline).toBe(true);
  policy.took(12);
  expect(policy.inline).toBe(false);
  let commits = 0;
  for (; !policy.inline; commits++) policy.took(0.1);
  expect(commits).toBe(256);
});

test("a disk that is slow on average never blocks the event loop", () => {
  const policy = new SyncPolicy();
  for (let commit = 0; commit < 100; commit++) policy.took(2.5);
  expect(policy.inline).toBe(false);
});
