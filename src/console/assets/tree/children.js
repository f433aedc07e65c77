// A list of any length. Only the rows in view exist, and only they and their neighbours are fetched.

import { html, useLayoutEffect, useRef, useState } from '../vendor/preact.js';
import { get, usePoll } from '../api.js';
import { bytes, childOf, count, decoded, parentOf, plain, plural, treeUrl } from '../format.js';
import { Badge, Empty, Failure, Icon } from '../parts.js';

const ROW = 32;
/** The server sends 200 rows. The next ones are fetched when the list has moved by so many. */
const STEP = 50;
/** Browsers cannot lay out much more. A longer list moves more than a pixel for each pixel of scrolling. */
const PIXELS_MAX = 8e6;

export const Row = ({ row }) => html`
  <${Icon} name=${row.descendants ? 'branch' : 'leaf'} />
  <span class="mono name" title=${plain(row.name)}>${plain(decoded(row.name) ?? row.name)}</span>
  ${decoded(row.name) !== null && html`<small class="decoded">decoded</small>`}
  ${row.kind !== 'persistent' && html`<${Badge}>${row.kind}<//>`}
  ${row.bytes != null && html`<small>${row.descendants > 0 && `${count(row.descendants)} below, `}${bytes(row.bytes)}</small>`}`;

export function Children({ path, chosen }) {
  const [box, pending] = [useRef(), useRef()];
  const [filter, setFilter] = useState('');
  const [reverse, setReverse] = useState(false);
  const [{ top, height }, setView] = useState({ top: 0, height: 0 });
  const [wanted, setCursor] = useState(0);
  const [offset, anchor, shown, stretched] = [useRef(0), useRef(), useRef(), useRef(1)];
  // One request at a time, for wherever the list is by then: dragging the scrollbar builds no queue.
  const fetchRows = async () => {
    const before = shown.current;
    const page = await get('children', { path, filter, reverse, offset: offset.current, ...anchor.current });
    return before === shown.current ? page : { ...page, shift: 0 };
  };
  const ask = () => (pending.current ??= fetchRows().finally(() => (pending.current = null)));
  const { data, error, reload } = usePoll(ask, chosen, 2000);

  const total = data?.total ?? 0;
  const cursor = Math.min(wanted, total - 1);
  const pixels = Math.min(total * ROW, PIXELS_MAX);
  const stretch = pixels > height ? (total * ROW - height) / (pixels - height) : 1;
  const first = Math.floor((top * stretch) / ROW);
  const places = Array.from({ length: Math.max(0, Math.min(Math.ceil(height / ROW) + 1, total - first)) }, (_, at) => first + at);
  const rowAt = place => data?.rows[place - data.offset];
  offset.current = Math.max(0, Math.floor(first / STEP) - 1) * STEP;
  // The first name in view keeps its place on the screen while others come and go above it.
  const isCurrent = data?.filter === filter && data?.reverse === reverse;
  anchor.current = first > 0 && isCurrent && rowAt(first) ? { anchor: rowAt(first).name, anchor_at: first } : {};

  const measure = () => setView({ top: box.current.scrollTop, height: box.current.clientHeight });
  useLayoutEffect(() => {
    const [isNew, before] = [data !== shown.current && isCurrent && top > 0, stretched.current];
    [shown.current, stretched.current] = [data, stretch];
    if (isNew && (data.shift || before !== stretch)) {
      box.current.scrollTop = (top * before + data.shift * ROW) / stretch;
      setCursor(Math.max(0, wanted + data.shift));
      measure();
    } else if (data && (!isCurrent || data.offset > first || Math.abs(data.offset - offset.current) >= STEP)) reload();
  }, [data, first, stretch, filter, reverse]);
  useLayoutEffect(() => {
    const sizes = new ResizeObserver(measure);
    sizes.observe(box.current);
    if (document.activeElement.matches('body, main')) box.current.focus({ preventScroll: true });
    return () => sizes.disconnect();
  }, []);

  const move = to => {
    const place = Math.max(0, Math.min(total - 1, to));
    box.current.scrollTop = Math.min((place * ROW) / stretch, Math.max(top, ((place + 1) * ROW - height) / stretch));
    setCursor(place);
    measure();
  };
  // The cursor begins on the znode that the address names.
  const chosenAt = data?.rows.findIndex(row => childOf(path, row.name) === chosen) ?? -1;
  const placedFor = useRef();
  useLayoutEffect(() => {
    if (chosenAt < 0 || placedFor.current === chosen || !height) return;
    placedFor.current = chosen;
    move(data.offset + chosenAt);
  }, [chosen, chosenAt, height]);
  // If that znode is beyond the first rows, the server tells its place.
  const isElsewhere = !!data && chosenAt < 0 && height > 0 && chosen !== path && parentOf(chosen) === path && placedFor.current !== chosen && !filter;
  const latestMove = useRef();
  latestMove.current = move;
  useLayoutEffect(() => {
    if (!isElsewhere) return;
    let isOver;
    const place = page => !isOver && ((placedFor.current = chosen), latestMove.current(page.offset));
    get('children', { path, reverse, anchor: chosen.split('/').pop() }).then(place, () => {});
    return () => (isOver = true);
  }, [chosen, isElsewhere]);
  const open = place => {
    if (!rowAt(place)) return;
    setCursor(place);
    location.hash = treeUrl(childOf(path, rowAt(place).name));
  };
  const onKeyDown = event => {
    const page = Math.floor(height / ROW);
    const step = { ArrowDown: 1, ArrowUp: -1, PageDown: page, PageUp: -page, Home: -Infinity, End: Infinity }[event.key];
    if (event.altKey || event.metaKey) return;
    if (step) move(cursor + step);
    else if (['Enter', 'ArrowRight'].includes(event.key)) open(cursor);
    else if (event.key === 'ArrowLeft') location.hash = treeUrl(parentOf(chosen));
    else return;
    event.preventDefault();
  };
  const leaveFilter = event => {
    if (!['Enter', 'ArrowDown'].includes(event.key)) return;
    event.preventDefault();
    box.current.focus();
  };
  return html`
    <div class="card-head">
      <h2>${data ? plural(total, ...(parentOf(chosen) === path && chosen !== path ? ['sibling'] : ['child', 'children'])) : 'Children'}</h2>
      <span class="grow" />
      <button aria-pressed=${String(reverse)} title="Reverse the order. The newest numbered child is then the first." onClick=${() => (setReverse(!reverse), move(0))}>Last first</button>
      <input type="search" aria-label="Filter the children" placeholder="Filter" aria-keyshortcuts="f" maxlength="256" value=${filter}
        onInput=${event => (setFilter(event.target.value), move(0))} onKeyDown=${leaveFilter} />
    </div>
    <${Failure} error=${error} />
    ${data && total === 0 && html`<${Empty}>${filter ? 'No name matches.' : 'No children.'}<//>`}
    <div class="list" ref=${box} role="listbox" tabindex="0" aria-label="Children" onScroll=${measure} onKeyDown=${onKeyDown}
      aria-activedescendant=${places.includes(cursor) ? `child-${cursor}` : null}>
      <div style=${{ height: `${pixels}px` }}>${places.map(place => {
        const row = rowAt(place);
        return html`
          <a key=${place} id="child-${place}" role="option" class=${place === cursor ? 'cursor' : ''} tabindex="-1"
            href=${row && treeUrl(childOf(path, row.name))} onClick=${() => (setCursor(place), box.current.focus({ preventScroll: true }))}
            aria-selected=${String(!!row && childOf(path, row.name) === chosen)} aria-posinset=${place + 1} aria-setsize=${total}
            style=${{ top: `${Math.round(top + place * ROW - top * stretch)}px` }}>
            ${row ? html`<${Row} row=${row} />` : html`<small>…</small>`}
          </a>`;
      })}</div>
    </div>`;
}
