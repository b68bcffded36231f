/** The report of a package's types has all that its users can reach, and nothing else. */
import { expect, test } from "vitest";
import { publicTypes } from "../reference/public-types.ts";

const files: Readonly<Record<string, string>> = {
  "sdk/dist/mod.d.ts": `/** The SDK. */
export { type Client, connect as open } from "./client.ts";
export { Failure } from "@quipu/core";`,
  "sdk/dist/client.d.ts": `import { type Hidden, type Limit as Max } from "@quipu/core";
declare const modes: readonly ["Hidden"];
export declare class Client {
    #private;
    constructor(hidden: {
        readonly inner: Hidden;
    });
    /**
     * Not {@link Hidden}.
     */
    add(max: Max, mode: (typeof modes)[number]): import("./reply.ts").Reply;
}
export declare function connect(): Client;
export declare function internal(): Hidden;
//# sourceMappingURL=client.d.ts.map`,
  "sdk/dist/reply.d.ts": "export type Reply = bigint;",
  "core/dist/mod.d.ts": 'export * from "./all.ts";',
  "core/dist/all.d.ts": `export type Hidden = string;
export type Limit = number;
export declare class Failure {
    constructor(message: string);
}`,
};

test("follows imports, and leaves out comments, private members and what is not exported", () => {
  expect(publicTypes("sdk/dist/mod.d.ts", (file) => files[file] as string)).toBe(`export type { Client };
export { Failure };
export { connect as open };

class Client {
    add(max: Max, mode: (typeof modes)[number]): Reply;
}

class Failure {
    constructor(message: string);
}

type Limit = number;

type Reply = bigint;

function connect(): Client;

const modes: readonly ["Hidden"];
`);
});
