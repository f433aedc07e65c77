// What has happened to the ensemble. The server builds the entries from the members' records.

import { html } from './vendor/preact.js';
import { age, date, duration, plain } from './format.js';
import { Badge, Card, Empty } from './parts.js';

/** @import { Ensemble, Entry } from './types.js' */

/** As in the Health page's check of the clocks. */
const CLOCKS_APART_MS = 2000;

/** @type {Record<string, string>} */
const TONES = { outage: 'bad', down: 'warning', up: 'good', leader: 'calm', list: 'calm' };

/** @param {Entry} it */
const show = it => html`
  <li data-kind=${it.kind}>
    <div class="when">${age(it.at)} ago<small>${date(it.at)}${!it.is_exact && ' or earlier'}</small></div>
    <div class="what">
      <i class=${TONES[it.kind]} />
      <strong>${it.title}${it.lasted_ms != null && ` for ${it.is_exact ? '' : 'at least '}${duration(it.lasted_ms)}`}</strong>
      ${it.epoch != null && html` <${Badge}>epoch ${it.epoch}<//>`}
      <p class="soft">${plain(it.detail)}</p>
    </div>
  </li>`;

/** `member`: only what concerns that one. @param {{ ensemble: Ensemble, member?: string }} props */
export function Timeline({ ensemble: { timeline, clock_offset_ms: offset }, member }) {
  const entries = timeline.entries.filter(it => !member || it.members.length === 0 || it.members.includes(member));
  return html`
    <${Card} title="Timeline" aside="From the members' records">
      ${entries.length === 0 ? html`<${Empty}>Nothing is recorded.<//>` : html`<ol class="timeline">${entries.map(show)}</ol>`}
      ${timeline.unheard.length > 0 && html`
        <p class="foot">Records may be missing, because no console answers on ${timeline.unheard.map(id => `member ${id}`).join(', ')}.</p>`}
      ${(offset ?? 0) > CLOCKS_APART_MS && html`
        <p class="foot">The members' clocks are ${duration(offset)} apart, so times and order may be wrong by as much.</p>`}
    <//>`;
}
