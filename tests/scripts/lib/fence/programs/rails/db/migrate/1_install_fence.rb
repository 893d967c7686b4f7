class InstallFence < ActiveRecord::Migration[6.1]
  def up
    File.read("#{__dir__}/fence.sql").split(/\n\r?\n/).each { |statement| execute statement }
  end
end
