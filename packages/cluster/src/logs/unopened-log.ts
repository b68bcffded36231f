/** A placeholder for the log of a split child, until this node has opened the real one. */
import { QuipuError } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import { LogView } from "./log-view.ts";

const notOpen = (): Promise<never> =>
  Promise.reject(new QuipuError("OVERLOADED", "the shard is new, and this node has not opened its log yet; retry"));

const log: VirtualLog = {
  append: notOpen,
  tail: notOpen,
  tailNow: () => undefined,
  read: () => ({ close: () => undefined }),
  trim: notOpen,
  chain: () => ({ version: 0, segments: [] }),
  reconfigure: notOpen,
  finishSealedChain: notOpen,
  dropTrimmed: notOpen,
  wearsOut: () => false,
  close: () => Promise.resolve(),
};

export const unopenedLog: LogView = new LogView(log, { group: () => undefined });
