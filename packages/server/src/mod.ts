/** The exports of `quipudb`: a node inside the application's process. Its client and errors are those of `quipudb-client`. */
export type { Log } from "@quipu/platform/process/log";
export { type MemoryOptions, open, type OpenOptions, type TestClient, type TestClock } from "./embedded/open.ts";
