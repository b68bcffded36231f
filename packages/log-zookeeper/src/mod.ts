/** Logs on ZooKeeper. */
export { ZooKeeperService } from "./service.ts";
