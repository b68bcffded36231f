/** Logs on ZooKeeper. */
export { type ZooKeeperOptions, ZooKeeperService } from "./service.ts";
