// The tree from its root, with branches that open and close. The way to the chosen znode is open.

import { html, useEffect, useState } from '../vendor/preact.js';
import { useApi } from '../api.js';
import { childOf, count, plain, treeUrl } from '../format.js';
import { Failure, Icon } from '../parts.js';
import { Row } from './children.js';

/** @typedef {{ name: string, descendants?: number }} Child */

/** @param {{ path: string, row: Child, chosen: string, onList: () => void }} props */
function Branch({ path, row, chosen, onList }) {
  const isOnTheWay = `${chosen}/`.startsWith(`${path}/`);
  const [isOpen, setOpen] = useState(isOnTheWay);
  useEffect(() => void (isOnTheWay && setOpen(true)), [chosen]);
  return html`
    <li>
      <div>
        <button aria-expanded=${String(isOpen)} aria-label="Children of ${plain(row.name)}" disabled=${!row.descendants} onClick=${() => setOpen(!isOpen)}><${Icon} name="more" /></button>
        <a href=${treeUrl(path)} aria-current=${path === chosen ? 'true' : null}><${Row} row=${row} /></a>
      </div>
      ${isOpen && !!row.descendants && html`<${Outline} path=${path} chosen=${chosen} onList=${onList} />`}
    </li>`;
}

/** `onList` changes to the list, which has any number of children. @param {{ path: string, chosen: string, onList: () => void }} props */
export function Outline({ path, chosen, onList }) {
  const { data, error } = useApi('children', { path }, 5000);
  /** @type {Child[]} */
  const rows = data?.rows ?? [];
  return html`
    <${Failure} error=${error} />
    <ul>
      ${rows.map(row => html`<${Branch} key=${row.name} path=${childOf(path, row.name)} row=${row} chosen=${chosen} onList=${onList} />`)}
      ${data?.total > rows.length && html`<li><a class="soft" href=${treeUrl(path)} onClick=${onList}>List all ${count(data.total)}</a></li>`}
    </ul>`;
}
