/** Logs on etcd: implements the datastore port with etcd's JSON gateway. */
export type { EtcdLimits, EtcdOptions } from "./options.ts";
export type { Pressure } from "./options.ts";
export { type EtcdService, etcdService } from "./service.ts";
