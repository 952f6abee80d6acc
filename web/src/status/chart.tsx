/** One time chart, drawn by uPlot, with a legend that follows the cursor. Without one it has the peaks: the latest step would disagree with the live counts. */

import type { VNode } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import uPlot from 'uplot';
import { moment, most } from '../format';
import type { Tone } from '../ui';

const HEIGHT = 140;
/** The labels have no seconds. */
const TICKS_MS = [1, 2, 5, 10, 15, 30, 60, 120, 240, 360, 720].map(minutes => minutes * 60000);

export interface Line {
  label: string;
  /** The name of a CSS variable. */
  color: string;
  dash?: number[];
  isOnRight?: boolean;
  format: (value: number) => string;
  tick: (value: number) => string;
  /** Null is a gap. */
  values: (number | null)[];
}

/** A marked period. */
export interface Band {
  from: number;
  to: number;
  tone: Tone;
  /** An event is a line at its start. */
  isEvent?: boolean;
}

const cssColor = (name: string): string => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`);

/** The lines of a chart must not change, only their values. */
export function Chart({ title, times, lines, bands }: { title: string; times: number[]; lines: Line[]; bands: Band[] }): VNode {
  const container = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  const latestBands = useRef(bands);
  latestBands.current = bands;
  const [cursor, setCursor] = useState<number | null>(null);

  useLayoutEffect(() => {
    const element = container.current;
    if (!element) return;
    const chart = plot.current = new uPlot({
      ...chartOptions(lines),
      width: element.clientWidth,
      hooks: { drawClear: [self => drawBands(self, latestBands.current)], setCursor: [self => setCursor(self.cursor.idx ?? null)] },
    }, [[], ...lines.map(() => [])], element);
    const resizing = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height: HEIGHT }));
    resizing.observe(element);
    const [scheme, redraw] = [matchMedia('(prefers-color-scheme: dark)'), (): void => chart.redraw()];
    scheme.addEventListener('change', redraw);
    return () => {
      scheme.removeEventListener('change', redraw);
      resizing.disconnect();
      chart.destroy();
    };
  }, []);
  useLayoutEffect(() => plot.current?.setData([times, ...lines.map(line => line.values)]), [times]);

  const text = ({ format }: Line, value?: number | null): string => value == null ? '–' : format(value);
  const peak = (line: Line): number | null => line.values.some(value => value != null) ? most(line.values, value => value) : null;
  return <figure>
    <figcaption class="row apart"><h3>{title}</h3><small>{cursor == null ? 'peaks' : moment(times[cursor] ?? 0).slice(11)}</small></figcaption>
    <div class="chart" ref={container} role="img" aria-label={`Peaks: ${lines.map(line => `${line.label} ${text(line, peak(line))}`).join(', ')}`} />
    <ul class="row legend">{lines.map(line => <li>
      <svg viewBox="0 0 20 8" aria-hidden><path d="M0 4H20" stroke={`var(--${line.color})`} stroke-width="2" stroke-dasharray={line.dash?.join(' ')} /></svg>
      {line.label} <b>{text(line, cursor == null ? peak(line) : line.values[cursor])}</b>
    </li>)}</ul>
  </figure>;
}

function chartOptions(lines: Line[]): Omit<uPlot.Options, 'width'> {
  const style = { stroke: () => cssColor('soft'), font: '11px system-ui', ticks: { show: false }, grid: { stroke: () => cssColor('line'), width: 1 } };
  const scaleOf = (line: Line): string => line.isOnRight ? 'right' : 'left';
  const scale: uPlot.Scale = { range: (_, __, highest) => [0, (highest || 1) * 1.1] };
  const axes = [false, true].flatMap(isOnRight => lines.find(line => Boolean(line.isOnRight) === isOnRight) ?? []).map((line): uPlot.Axis => ({
    ...style, scale: scaleOf(line), side: line.isOnRight ? 1 : 3, size: 52, space: 25, grid: { ...style.grid, show: !line.isOnRight },
    values: (_, ticks) => ticks.map(line.tick),
  }));
  // A value between two gaps has no line, so it is drawn as a point.
  const isolated = (self: uPlot, series: number): number[] => [...self.data[series] ?? []].flatMap((value, index, all) =>
    value != null && all[index - 1] == null && all[index + 1] == null ? [index] : []);
  return {
    height: HEIGHT,
    ms: 1,
    tzDate: time => uPlot.tzDate(new Date(time), 'Etc/UTC'),
    legend: { show: false },
    cursor: { y: false, points: { show: false }, drag: { x: false }, sync: { key: 'history' } },
    scales: { left: scale, right: scale },
    axes: [{ ...style, size: 24, space: 70, incrs: TICKS_MS, values: (_, ticks) => ticks.map(time => moment(time).slice(11, 16)) }, ...axes],
    series: [{}, ...lines.map((line): uPlot.Series => ({
      scale: scaleOf(line), stroke: () => cssColor(line.color), width: 1.5, dash: line.dash,
      points: { show: false, size: 4, fill: () => cssColor(line.color), filter: isolated },
    }))],
  };
}

function drawBands(chart: uPlot, bands: Band[]): void {
  const { ctx, bbox: { left, top, width, height } } = chart;
  const position = (time: number): number => Math.min(chart.valToPos(time, 'x', true), left + width);
  ctx.save();
  for (const { from, to, tone, isEvent } of bands) {
    const [x, length] = [position(from), Math.max(position(to) - position(from), 2)];
    ctx.fillStyle = cssColor(`${tone}-wash`);
    if (!isEvent) ctx.fillRect(x, top, length, height);
    ctx.fillStyle = cssColor(tone);
    ctx.fillRect(x, top, isEvent ? 2 * devicePixelRatio : length, isEvent ? height : 3);
  }
  ctx.restore();
}
