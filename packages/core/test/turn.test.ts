import { expect, test } from "vitest";
import { type Stage, Turn, TurnTask } from "../src/mod.ts";

function newTurn() {
  const due: (() => void)[] = [];
  const turn = new Turn((run) => due.push(run));
  const ran: string[] = [];
  const request = (stage: Stage, name: string = stage, then = () => {}) =>
    turn.request(() => {
      ran.push(name);
      then();
    }, stage);
  const run = () => {
    due.shift()?.();
    return ran.splice(0);
  };
  return { turn, due, request, run };
}

test("runs the stages in their order, whatever the order of the requests, in one callback", () => {
  const { due, request, run } = newTurn();
  for (const stage of ["store", "reply", "send", "announce", "close", "input"] as const) request(stage);
  expect(due).toHaveLength(1);
  expect(run()).toEqual(["input", "close", "announce", "send", "reply", "store"]);
  expect(due).toHaveLength(0);
});

test("a record is closed, sent and stored in one turn, and what the sync releases leaves in it too", () => {
  const { due, request, run } = newTurn();
  request("close", "close", () => {
    request("store", "sync", () => {
      request("reply");
      request("send", "acknowledge");
    });
    request("send", "entries");
  });
  expect(run()).toEqual(["close", "entries", "sync", "acknowledge", "reply"]);
  expect(due).toHaveLength(0);
});

test("sockets are read before the next record, the next sync, and more of the same input", () => {
  const { request, run } = newTurn();
  request("input", "input", () => request("input"));
  request("store", "store", () => {
    request("store");
    request("close");
  });
  expect(run()).toEqual(["input", "store"]);
  expect(run()).toEqual(["input", "close", "store"]);
});

test("work that throws leaves the rest for the next turn", () => {
  const { request, run } = newTurn();
  request("close", "first", () => {
    throw new Error("a bug");
  });
  request("close", "second");
  request("send");
  expect(run).toThrow("a bug");
  expect(run()).toEqual(["first", "second", "send"]);
});

test("a task runs once for all requests before it", () => {
  const { turn, run } = newTurn();
  let runs = 0;
  const task = new TurnTask({ endOfTurn: (work, stage) => turn.request(work, stage) }, "send", () => runs++);
  for (const expected of [1, 2]) {
    task.request();
    task.request();
    run();
    expect(runs).toBe(expected);
  }
});
