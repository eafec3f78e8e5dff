mod repair;
mod workers;
