/** An exception in an HTTP request ends it with status 500 and the right outcome. */
import { InternalError } from "@quipu/core";
import type { RequestHandler } from "@quipu/shard";
import { testApplication } from "@quipu/testkit/fixtures/http-application";
import { expect, test } from "vitest";

const bug = new Error("a bug");

test.each<[string, RequestHandler["submit"], object]>([
  ["before the log", (caller, tag) => caller.fail(tag, new InternalError(bug, "definite")), { code: "INTERNAL" }],
  ["in the router", (caller, tag) => caller.fail(tag, new InternalError(bug, "unknown")), { outcome: "unknown" }],
])("a bug %s is answered", async (_, submit, problem) => {
  const http = await testApplication({ submit } as RequestHandler);
  try {
    const reply = await http.send("POST", "/v1/counters/a:add", { delta: "1" });
    expect(reply).toMatchObject({ status: 500, body: problem });
  } finally {
    await http.application.close();
  }
});
