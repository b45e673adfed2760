// Notices that the user's roles have changed, so that a view can be rebuilt with the right controls.

import { get } from "./api.js";
import { poll } from "./feedback.js";

/**
 * Dispatches `rolechange` for as long as the allowed actions differ from those that the view was built for.
 * @param {AbortSignal} signal
 * @param {string} url The request from which `actions` came.
 * @param {string[]} actions
 */
export function watchPermissions(signal, url, actions) {
  poll(signal, async () => {
    /** @type {{ actions: string[] }} */
    const current = await get(url);
    if (!signal.aborted && current.actions.join() !== actions.join()) dispatchEvent(new Event("rolechange"));
  });
}
