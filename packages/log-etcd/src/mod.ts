/** Logs on etcd: implements the datastore port with etcd's JSON gateway. */
export type { EtcdLimits } from "./options.ts";
export { EtcdService } from "./service.ts";
