// @generated from console/src by console/build.js. Do not edit.
export function axisMax(peak) {
 const magnitude = 10 ** Math.floor(Math.log10(Math.max(1, peak)));
 return magnitude * ([1, 2, 5].find((factor) => factor * magnitude >= peak) ?? 10);
}
const point = (x, value, max) => `${+x.toFixed(2)},${+(100 - (100 * value) / max).toFixed(2)}`;
export function linePath(samples, max) {
 const steps = samples.map(([x, value], index) => {
  if (value === null)
   return "";
  return typeof samples[index - 1]?.[1] === "number" ? `L${point(x, value, max)}` : `M${point(x, value, max)}h0`;
 });
 return steps.join("");
}
export const barPath = (samples, max) => samples.map(([x, value]) => (value ? `M${point(x, value, max)}V100` : "")).join("");
